//! The versions of a unit. A version is a unit file with the time and the author of its submission.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use unitfile::Hash;

use crate::UnknownFields;
use crate::encoding::{is_default, shared};

/// How many earlier versions a unit keeps.
pub const MAX_EARLIER_VERSIONS: usize = 5;

/// A version of a unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The hash of the unit file.
    pub hash: Hash,
    /// When the version was submitted, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    pub time: u64,
    /// Who submitted it: the name of a user, or `root@MACHINE`.
    #[serde(with = "shared", default, skip_serializing_if = "is_default")]
    pub author: Arc<str>,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// The present version of a unit and those that it has replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versions {
    /// The present version.
    pub present: Version,
    /// Earlier versions, latest first: at most [`MAX_EARLIER_VERSIONS`].
    pub earlier: Vec<Version>,
}

impl Versions {
    /// All versions, latest first.
    pub fn iter(&self) -> impl Iterator<Item = &Version> {
        std::iter::once(&self.present).chain(&self.earlier)
    }
}
