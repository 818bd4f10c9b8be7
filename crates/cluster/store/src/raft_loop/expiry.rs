//! Decides which revisions and log entries are old enough to be dropped.
//!
//! Both let a watcher or a member catch up after a short absence. After a burst of writes they take
//! many times the memory of the records, and without an age limit they would stay until the next one.

use tokio::time::Instant;

use crate::node::Retention;

/// Limits how many of the latest revisions and log entries are kept at any age. It is low, because
/// each may hold a hundred records.
const MAX_LASTING: u16 = 100;

/// How far the store has come.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Position {
    pub(super) revision: i64,
    /// The index of the last applied entry.
    pub(super) index: u64,
}

/// Notes the position of the store once in each [`Retention::period`].
pub(super) struct Expiry {
    retention: Retention,
    noted_at: Instant,
    noted: Position,
    /// The revision from at least a whole period ago.
    expired_revision: i64,
}

impl Expiry {
    pub(super) fn new(retention: Retention, now: Instant) -> Self {
        Expiry {
            retention,
            noted_at: now,
            noted: Position::default(),
            expired_revision: 0,
        }
    }

    /// If a period has ended, notes the position and returns the last log entry to drop.
    ///
    /// Entries expire up to the position of one period ago, apart from the latest few. If the index
    /// was 900 then and is 950 now, and 100 entries are kept, the result is 850.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        position: impl FnOnce() -> Position,
    ) -> Option<u64> {
        if now < self.noted_at + self.retention.period {
            return None;
        }
        let expired = std::mem::replace(&mut self.noted, position());
        (self.noted_at, self.expired_revision) = (now, expired.revision);
        let kept = (self.retention.log_entries / 10).min(MAX_LASTING.into());
        Some(expired.index.min(self.noted.index.saturating_sub(kept)))
    }

    /// The revision to compact at, if enough revisions have expired to be worth a write.
    pub(super) fn revision_to_compact_at(&self, revision: i64, compacted: i64) -> Option<i64> {
        let kept = (self.retention.revisions / 10).min(MAX_LASTING.into());
        let expired = self.expired_revision.min(revision - kept);
        (expired > compacted.max(0) + kept / 10).then_some(expired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_kept_for_a_whole_period_and_its_end_for_ever() {
        let (retention, start) = (Retention::default(), Instant::now());
        let mut expiry = Expiry::new(retention, start);
        let burst = || Position {
            revision: 8_000,
            index: 9_000,
        };
        assert_eq!(expiry.advance(start + retention.period / 2, burst), None);
        assert_eq!(expiry.advance(start + retention.period, burst), Some(0));
        assert_eq!(expiry.revision_to_compact_at(8_000, -1), None);

        let later = start + retention.period * 2;
        assert_eq!(expiry.advance(later, burst), Some(8_900));
        assert_eq!(expiry.revision_to_compact_at(8_000, -1), Some(7_900));
        // neither a few writes nor the next burst take recent revisions
        assert_eq!(expiry.revision_to_compact_at(8_005, 7_900), None);
        assert_eq!(expiry.revision_to_compact_at(15_000, 7_900), Some(8_000));
    }
}
