//! The variables of a set: those in the credentials that its units read with `EnvironmentFile=`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};

/// A variable of a set, without its value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Variable {
    /// The name of the variable.
    pub name: String,
    /// The credential that contains it.
    pub credential: String,
    /// Whether the value comes from `fleetctl credential set`, and not from the set's directory.
    #[serde(skip_serializing_if = "Not::not")]
    pub overridden: bool,
    /// The units of the set that read the credential. A template stands for its instances.
    pub units: Vec<String>,
}

/// Sets and removes variables of a set, as its next deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct VariablesRequest {
    /// The new values by name, as the programs are to see them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
    /// The names of the variables to remove.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub remove: BTreeSet<String>,
    /// The credential to change. By default, the credential that has the variable. A new variable
    /// goes into `SET.env`, or into the only credential with variables.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub credential: String,
    /// The author's description. By default, the names of the variables.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether to only return the plan, and change nothing.
    #[serde(skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}
