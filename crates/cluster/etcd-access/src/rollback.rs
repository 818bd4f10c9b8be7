//! Detection of an etcd that was restored to an earlier state.

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// No etcd writes so many revisions between two answers. `etcdutl snapshot restore --bump-revision`
/// skips 1,000,000,000 by default.
pub const MAX_ADVANCE: i64 = 100_000_000;

/// Detects rollbacks: etcd lost its data, or was restored from a backup.
///
/// Reads and transactions are linearizable, so their revision is never lower than one that was
/// known when the request was sent, unless etcd was rolled back. A restore with `--bump-revision`
/// hides this from watches by continuing far above any earlier revision; the detector recognizes
/// the leap. A client that was stopped for long may mistake ordinary progress for such a leap.
#[derive(Debug, Default)]
pub struct RollbackDetector {
    state: Mutex<State>,
    /// Number of rollbacks so far.
    rollbacks: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct State {
    /// The highest revision since the last rollback.
    revision: i64,
    last_rollback: Option<Instant>,
}

impl RollbackDetector {
    /// Returns the highest revision that is known since the last rollback; 0 if none is.
    pub fn revision(&self) -> i64 {
        self.state.lock().revision
    }

    /// Returns when the last rollback was detected. `None` if there was none.
    pub fn last_rollback(&self) -> Option<Instant> {
        self.state.lock().last_rollback
    }

    /// Returns the number of detected rollbacks, which may be higher than the number of restores:
    /// several answers may reveal the same one. The receiver is notified of further rollbacks.
    pub fn rollbacks(&self) -> watch::Receiver<u64> {
        self.rollbacks.subscribe()
    }

    /// Continues from a revision that an earlier process knew. If etcd has already answered with a
    /// lower or a far higher one, it was rolled back in between.
    pub fn resume_from(&self, revision: i64) {
        let current = self.revision();
        let leapt = revision > 0 && current - revision > MAX_ADVANCE;
        if leapt || (current > 0 && current < revision) {
            self.record_rollback(current)
        } else {
            self.observe(revision)
        }
    }

    /// Records a revision from a source that may lag behind, such as a single server's watch
    /// stream.
    pub(crate) fn observe(&self, revision: i64) {
        let leapt = {
            let mut state = self.state.lock();
            let leapt = state.revision > 0 && revision - state.revision > MAX_ADVANCE;
            state.revision = state.revision.max(revision);
            leapt
        };
        if leapt {
            self.record_rollback(revision);
        }
    }

    /// Checks the revision of a linearizable answer. `revision_before` was known when the request
    /// was sent.
    pub(crate) fn check_response(&self, revision_before: i64, revision: i64) {
        if revision < revision_before {
            self.record_rollback(revision)
        } else {
            self.observe(revision)
        }
    }

    /// Records that etcd was rolled back and is at `revision` now.
    pub(crate) fn record_rollback(&self, revision: i64) {
        {
            let mut state = self.state.lock();
            state.revision = revision;
            state.last_rollback = Some(Instant::now());
        }
        self.rollbacks.send_modify(|rollbacks| *rollbacks += 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_older_than_its_request_reveals_a_rollback() {
        let detector = RollbackDetector::default();
        detector.check_response(0, 7);
        // requested before that answer, and received after it
        detector.check_response(5, 6);
        detector.observe(3);
        assert_eq!((detector.revision(), detector.last_rollback()), (7, None));
        detector.check_response(7, 4);
        assert!(detector.last_rollback().is_some());
        assert_eq!(detector.revision(), 4);
        assert_eq!(*detector.rollbacks().borrow(), 1);
    }

    #[test]
    fn leap_of_the_revision_reveals_a_rollback_once() {
        let detector = RollbackDetector::default();
        detector.observe(5_000_000_000);
        assert_eq!(detector.last_rollback(), None, "no revision was known");
        detector.check_response(5_000_000_000, 6_000_000_000);
        let last_rollback = detector.last_rollback();
        assert!(last_rollback.is_some());
        // requested before that answer
        detector.check_response(5_000_000_000, 6_000_000_001);
        assert_eq!(detector.last_rollback(), last_rollback);
    }

    #[test]
    fn leap_is_noticed_if_etcd_answers_before_the_saved_revision_is_read() {
        let detector = RollbackDetector::default();
        detector.check_response(0, 1_000_000_070);
        detector.resume_from(0);
        assert_eq!(detector.last_rollback(), None, "no revision was saved");
        detector.resume_from(90);
        assert!(detector.last_rollback().is_some());
    }

    #[test]
    fn revision_of_an_earlier_process_reveals_a_rollback() {
        let detector = RollbackDetector::default();
        detector.check_response(0, 7);
        detector.resume_from(7);
        assert_eq!(*detector.rollbacks().borrow(), 0);
        detector.resume_from(8);
        assert_eq!(
            (*detector.rollbacks().borrow(), detector.revision()),
            (1, 7)
        );
    }
}
