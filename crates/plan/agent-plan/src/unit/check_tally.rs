//! Counts the health checks of a ready unit for each version, and decides when to publish the counts.
//!
//! Nothing is published while all checks pass. After a failure, the counts are published when the
//! failures have grown by an eighth or the checks have doubled, so writes become ever rarer.

use model::failed_checks::{CheckCount, FailedChecks};
use unitfile::Hash;

/// The checks that this agent has run for a unit.
#[derive(Debug, Default)]
pub(crate) struct CheckTally {
    version: Option<Hash>,
    counted: FailedChecks,
    published: Option<FailedChecks>,
}

impl CheckTally {
    /// Begins another count if the unit has another version.
    pub(crate) fn follow_version(&mut self, version: Option<Hash>) {
        if std::mem::replace(&mut self.version, version) != version {
            self.counted.previous = std::mem::take(&mut self.counted.current);
            self.published = None;
        }
    }

    pub(crate) fn count_passes(&mut self, count: u64) {
        self.counted.current.total += count;
        self.publish_if_due();
    }

    pub(crate) fn count_failure(&mut self, output: &str) {
        self.counted.current.total += 1;
        self.counted.current.failed += 1;
        output.clone_into(&mut self.counted.output);
        self.publish_if_due();
    }

    /// Returns what to publish; none if no check of this version has failed.
    pub(crate) fn report(&self) -> Option<FailedChecks> {
        self.published.clone()
    }

    fn publish_if_due(&mut self) {
        let CheckCount { failed, total } = self.counted.current;
        let is_due = match self.published.as_ref().map(|published| published.current) {
            None => failed > 0,
            Some(known) => failed > known.failed + known.failed / 8 || total >= 2 * known.total,
        };
        if is_due {
            self.published = Some(self.counted.clone());
        }
    }
}
