//! Credentials: configuration files and secrets that units read at their start.

use std::ops::Not;

use serde::{Deserialize, Serialize};

/// A credential of the cluster, without its value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Credential {
    /// The name, as in `LoadCredential=NAME`.
    pub name: String,
    /// The version of the latest value.
    pub version: String,
    /// When the latest value was set, in seconds since the Unix epoch.
    pub time: u64,
    /// Who set it.
    pub author: String,
    /// The size of the value in bytes.
    pub size: u64,
    /// The set whose directory has the credential; empty if it was set by hand.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub set: String,
    /// Whether `fleetctl credential set` has replaced the value from the directory of its set.
    #[serde(skip_serializing_if = "Not::not")]
    pub overridden: bool,
    /// The units that name the credential.
    pub units: Vec<String>,
}

/// The result of setting a credential.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct CredentialChange {
    /// Whether the value differs from the previous one.
    pub changed: bool,
    /// The version of the value. Empty if it has none yet, as with `dry-run=1`.
    pub version: String,
    /// Warnings about the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<crate::warning::Warning>,
}

/// Sets several credentials, or compares them with the cluster's. The response has a
/// [`CredentialChange`] for each, in order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct PutCredentials {
    /// The credentials.
    pub credentials: Vec<NewCredential>,
    /// The set that they are to belong to. If empty, they keep their sets.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub set: String,
    /// Whether to only compare the values with the cluster's, and store nothing.
    #[serde(skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// A credential with its new value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NewCredential {
    /// The name, as in `LoadCredential=NAME`.
    pub name: String,
    /// The value in Base64.
    pub value: String,
}
