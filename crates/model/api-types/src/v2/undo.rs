//! Returning a unit, or a template with its instances, to an earlier version.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{PutResult, UnitStatus, UnitVersion};
use crate::v1;
use crate::warning::Warning;

/// Asks for an earlier version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct UnitUndoRequest {
    /// The beginning of its hash, or the number of a deployment. If empty, the previous version.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub to: String,
    /// The hash of the version that a dry run has named. The request fails if it would be another one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub confirmed: String,
    /// Whether the credentials keep their present values.
    #[serde(skip_serializing_if = "Not::not")]
    pub keep_credentials: bool,
    /// Whether to plan only.
    #[serde(skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// What an undo changes, or would change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UnitUndo {
    /// The present version of the unit or, if only instances change, of one of them.
    pub present: UnitVersion,
    /// The version that it returns to.
    pub previous: UnitVersion,
    /// Whether nothing was changed, because the latest change has failed and left the unit as it was.
    #[serde(skip_serializing_if = "Not::not")]
    pub withdrawn: bool,
    /// What the operator should know, one line each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// The units that get another file.
    pub units: Vec<UndoneUnit>,
}

/// A unit that gets another file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UndoneUnit {
    /// Its status before the request.
    pub before: UnitStatus,
    /// The file.
    pub options: Vec<v1::UnitOption>,
    /// The result of the write, which names the rollout; none if nothing was changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<PutResult>,
}
