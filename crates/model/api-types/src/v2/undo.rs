//! Returning a unit, or a template with its instances, to an earlier version.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{PutResult, UnitStatus, UnitVersion};
use crate::v1;
use crate::warning::Warning;

/// Returns a unit, or a template with its instances, to an earlier version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct UnitUndoRequest {
    /// The version to return to: a prefix of its hash, or the number of a deployment. If empty, the
    /// previous version.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub to: String,
    /// `previous.hash` from a dry run. If it is set, and the undo would now return to another
    /// version, the request fails with 409.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub confirmed: String,
    /// Whether the credentials keep their present values.
    #[serde(skip_serializing_if = "Not::not")]
    pub keep_credentials: bool,
    /// Whether to only return the plan, and change nothing.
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
    /// Whether the undo does nothing, because the latest change was refused, rolled back or never
    /// reached the unit. An undo after a failed update thus keeps the last good version. Always
    /// false if the request has `to` or `confirmed`.
    #[serde(skip_serializing_if = "Not::not")]
    pub withdrawn: bool,
    /// Warnings about the request, one line each.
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
    /// The unit file that the unit returns to.
    pub options: Vec<v1::UnitOption>,
    /// The result of the write, which names the rollout; none if nothing was changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<PutResult>,
}
