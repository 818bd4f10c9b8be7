//! What the podman of a machine says about Quadlets and their images.

use serde::{Deserialize, Serialize};

use super::CheckedFile;

/// Quadlets for podman's generator to check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QuadletCheckRequest {
    /// The texts as they would be stored. The path is the name of the unit.
    pub units: Vec<CheckedFile>,
    /// The machine that is to answer. By default, one with the latest podman.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
}

/// Asks for the digest of a Quadlet's image. The request is repeated until the pull has ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImageRequest {
    /// The name of the unit.
    pub unit: String,
    /// Its text as it would be stored. A digest in it is kept if the tag still has that image.
    pub text: String,
    /// The content of a containers-auth.json(5). By default, the cluster's credential.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
    /// The machine that pulls. By default, that of the unit, or one that may run it.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
}

/// How far the pull of an image is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImageStatus {
    /// The machine that pulls.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The progress or the outcome.
    #[serde(flatten)]
    pub state: PullState,
}

/// The progress or the outcome of a pull.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum PullState {
    /// The pull continues, with a line such as `pulling IMAGE: 120 MiB`.
    Progress(String),
    /// The name of the image with its digest.
    Image(String),
    /// podman's message.
    Error(String),
}
