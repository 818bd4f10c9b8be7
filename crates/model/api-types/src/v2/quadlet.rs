//! What the podman of a machine says about Quadlets and their images.

use serde::{Deserialize, Serialize};

use super::CheckedFile;

/// Quadlets for podman's generator to check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QuadletCheckRequest {
    /// The Quadlets, as the cluster would store them. Each `path` is the name of a unit.
    pub units: Vec<CheckedFile>,
    /// The machine that is to answer. By default, one with the latest podman.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
}

/// Pulls the image of a Quadlet to find its digest. Repeat the request as long as the response has
/// `progress`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImageRequest {
    /// The name of the unit.
    pub unit: String,
    /// The Quadlet, as the cluster would store it. If it pins a digest and the tag still refers to
    /// that image, the response has the same digest.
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
