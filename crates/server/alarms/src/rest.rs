//! When a search for problems can wait.
//!
//! A search asks many machines. While no record changes, it can find only what the records do not show, such as a
//! full disk. The pause grows with the machines, so that searches take the same share of the leader's time.

use std::time::Duration;

use tokio::time::Instant;

const PAUSE_PER_MACHINE: Duration = Duration::from_secs(2);

/// The time after a search that has found nothing new.
#[derive(Clone, Copy)]
pub(crate) struct Rest {
    revision: i64,
    until: Instant,
}

impl Rest {
    /// Begins a pause that grows with `reports`, the number of machines that have answered the
    /// search. If none has answered in time, there is no pause.
    pub(crate) fn after_search(revision: i64, reports: usize, now: Instant) -> Rest {
        let until = now + PAUSE_PER_MACHINE * u32::try_from(reports).unwrap_or_default();
        Rest { revision, until }
    }

    /// Whether the pause still lasts. Any change of a record ends it.
    pub(crate) fn lasts(self, revision: i64, now: Instant) -> bool {
        revision == self.revision && now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_cluster_without_changes_skips_a_search() {
        let now = Instant::now();
        let skips = |reports, revision| {
            Rest::after_search(7, reports, now).lasts(revision, now + crate::INTERVAL)
        };
        assert!(skips(24, 7));
        assert!(!skips(24, 8) && !skips(5, 7) && !skips(0, 7));
    }
}
