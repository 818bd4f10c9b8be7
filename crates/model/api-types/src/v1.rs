//! The objects of the HTTP API v1, which is that of fleet 1.0.
//!
//! The JSON is the same to the byte: fields are ordered by name, and empty ones are omitted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The message of status 503 in fleet 1.0. Scripts look for it, so API v1 and fleet's commands keep it
/// with any store.
pub const ETCD_UNAVAILABLE: &str = "fleet server unable to communicate with etcd";

/// A unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Unit {
    /// `inactive`, `loaded` or `launched`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub current_state: String,
    /// `inactive`, `loaded` or `launched`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub desired_state: String,
    /// The ID of the machine to which the unit is scheduled.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// The name of the unit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The unit file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<UnitOption>,
}

/// An option of a unit file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UnitOption {
    /// The name of the option.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The name of the section.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub section: String,
    /// The value of the option.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub value: String,
}

/// The state of a unit on one machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct UnitState {
    /// The hash of the unit file that the machine has.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hash: String,
    /// The ID of the machine.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// The name of the unit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The ActiveState of systemd.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub systemd_active_state: String,
    /// The LoadState of systemd.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub systemd_load_state: String,
    /// The SubState of systemd.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub systemd_sub_state: String,
}

/// A machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Machine {
    /// The ID of the machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The metadata from its configuration and from the API.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// The address of the machine.
    #[serde(rename = "primaryIP", skip_serializing_if = "String::is_empty")]
    pub primary_ip: String,
}

/// A page of units.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct UnitPage {
    /// The token that requests the next page; empty on the last page.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_page_token: String,
    /// The units.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<Unit>,
}

/// A page of unit states.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct UnitStatePage {
    /// The token that requests the next page; empty on the last page.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_page_token: String,
    /// The states.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub states: Vec<UnitState>,
}

/// A page of machines.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct MachinePage {
    /// The machines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<Machine>,
    /// The token that requests the next page; empty on the last page.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_page_token: String,
}

/// The body of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ErrorBody {
    /// The error.
    pub error: ErrorDetail,
}

/// The content of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ErrorDetail {
    /// The HTTP status.
    pub code: u16,
    /// The error message; may be empty.
    pub message: String,
}
