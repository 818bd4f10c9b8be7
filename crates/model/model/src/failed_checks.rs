//! The health checks that a version of a unit has failed while it counted as ready.
//!
//! A version that fails every tenth request never fails three checks in a row, so it stays ready.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How many checks of one version of a unit have failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CheckCount {
    /// The checks that have failed.
    pub failed: u64,
    /// All checks.
    pub total: u64,
}

/// The failed checks of a unit's present version, beside those of the previous one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FailedChecks {
    /// The checks of the present version.
    pub current: CheckCount,
    /// The checks of the version that the machine had before; a total of 0 if there were none.
    pub previous: CheckCount,
    /// The output of a recent check that failed, in one line.
    pub output: String,
}

impl CheckCount {
    /// Returns the share of failed checks, from 0 to 1; none without checks.
    pub fn ratio(self) -> Option<f64> {
        (self.total > 0).then(|| self.failed as f64 / self.total as f64)
    }

    fn add(&mut self, other: CheckCount) {
        self.failed = self.failed.saturating_add(other.failed);
        self.total = self.total.saturating_add(other.total);
    }
}

impl FailedChecks {
    /// Whether the failures need attention: there are at least five, and they are 5% of the checks.
    pub fn are_frequent(&self) -> bool {
        self.current.failed >= 5 && self.current.failed >= self.current.total / 20
    }

    /// Adds the checks of another instance of the service.
    pub fn add(&mut self, other: &FailedChecks) {
        self.current.add(other.current);
        self.previous.add(other.previous);
        self.output.clone_from(&other.output);
    }
}

impl fmt::Display for CheckCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = 100.0 * self.ratio().unwrap_or_default();
        write!(f, "{} of {} ({percent:.1}%)", self.failed, self.total)
    }
}

impl fmt::Display for FailedChecks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.current)?;
        if self.previous.total > 0 {
            write!(f, ", previous version {}", self.previous)?;
        }
        write!(f, "; recently: {}", self.output)
    }
}
