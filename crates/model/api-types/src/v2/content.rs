//! The contents of the files of units: uploads, downloads and copies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::is_zero;
use super::naming::Naming;
use model::content::{Content, Digest};
use model::text::names;

/// The number of contents in one request or response. Their JSON fits into the body of a request.
pub const CONTENTS_PER_REQUEST: usize = 20_000;

/// The number of manifests with missing copies that a diagnosis describes; the others are counted.
const MAX_DESCRIBED: usize = 5;

/// The content of a file that the receiver lacks, wholly or in part. The transfer resumes at
/// `offset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MissingContent {
    /// The SHA-256 of the content.
    pub digest: Digest,
    /// The size of the whole content.
    pub size: u64,
    /// How many of its bytes the receiver has from an earlier transfer.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub offset: u64,
}

impl MissingContent {
    /// The rest of a content.
    pub fn new(Content { digest, size }: Content, offset: u64) -> Self {
        MissingContent {
            digest,
            size,
            offset,
        }
    }

    /// The whole content.
    pub fn content(&self) -> Content {
        let (digest, size) = (self.digest, self.size);
        Content { digest, size }
    }

    /// The number of bytes that the receiver lacks.
    pub fn bytes(&self) -> u64 {
        self.size.saturating_sub(self.offset)
    }
}

/// The progress of an upload. An upload consists of a manifest, which lists the files of a unit,
/// and the contents of these files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum Upload {
    /// The client must send contents.
    Incomplete {
        /// The first [`CONTENTS_PER_REQUEST`] contents that the cluster lacks.
        missing: Vec<MissingContent>,
        /// The total number of bytes that the cluster lacks, including contents beyond `missing`.
        bytes: u64,
    },
    /// Machines get contents from each other.
    Copying {
        /// The number of machines that have everything.
        copies: usize,
        /// The number of machines that must have everything before a unit can use the files.
        required: usize,
    },
    /// Too many machines have failed to get a copy. They keep trying.
    Blocked {
        /// The errors that these machines report.
        reason: String,
    },
    /// Enough machines have a copy: a unit file may name the manifest.
    Complete,
}

/// Which machines have the files of a manifest. A manifest lists the files that are shipped with a
/// unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ManifestCopies {
    /// The SHA-256 of the manifest.
    pub manifest: Digest,
    /// The services whose present versions name it.
    pub units: Vec<String>,
    /// The services whose earlier versions name it.
    pub earlier_versions: Vec<String>,
    /// The IDs of the machines that are online and have a complete copy.
    pub machines: Vec<String>,
    /// How many machines should have a complete copy.
    pub desired: usize,
    /// Why machines have failed to get a copy, by machine ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub problems: BTreeMap<String, String>,
}

impl ManifestCopies {
    /// Whether fewer machines have a copy than should.
    pub fn lacks_copies(&self) -> bool {
        self.machines.len() < self.desired
    }

    /// Names the files, as in `files of web@.service`.
    pub fn subject(&self) -> String {
        let list = |units: &[String]| names(&Vec::from_iter(units.iter().map(String::as_str)));
        match (&self.units[..], &self.earlier_versions[..]) {
            ([], []) => format!("files with the manifest {}", self.manifest.short()),
            ([], earlier) => format!("files of an earlier version of {}", list(earlier)),
            (units, _) => format!("files of {}", list(units)),
        }
    }

    /// Says that copies are missing, and why. `name` returns what people call a machine.
    fn describe(&self, name: Naming<'_>) -> String {
        let (subject, copies, desired) = (self.subject(), self.machines.len(), self.desired);
        if copies == 0 {
            return format!(
                "No machine that is online has all {subject}. Start a machine that has them, or apply \
                 that version again."
            );
        }
        let reason = match self.problems.first_key_value() {
            Some((machine, problem)) => format!(" Machine {}: {problem}.", name(machine)),
            None => " Other machines are fetching them.".to_owned(),
        };
        format!("The {subject} are on {copies} of {desired} machines.{reason}")
    }
}

/// Describes the manifests with the fewest copies, those of present versions first.
pub fn describe_missing_copies(missing: &[ManifestCopies], name: Naming<'_>) -> Vec<String> {
    let mut missing = Vec::from_iter(missing);
    missing.sort_by_key(|it| (it.machines.len(), it.units.is_empty()));
    let others = missing.split_off(missing.len().min(MAX_DESCRIBED)).len();
    let mut problems = Vec::from_iter(missing.iter().map(|it| it.describe(name)));
    problems.dedup();
    if others > 0 {
        problems.push(format!(
            "Further versions whose files lack copies: {others}."
        ));
    }
    problems
}
