//! Lets any part of the crate ask for a round of backup checks, and wait for it.

use std::sync::atomic::AtomicBool;

use tokio::sync::{Mutex, watch};

/// The requests for a round. One round serves all requests that precede its start.
#[derive(Default)]
pub(crate) struct CheckRequests {
    /// The number of requests so far.
    pub(crate) asked: watch::Sender<u64>,
    /// The value of `asked` at the start of the latest finished round.
    pub(crate) served: watch::Sender<u64>,
    /// Whether the next round includes the backups whose results still stand.
    pub(crate) is_forced: AtomicBool,
    /// One `restic check` runs at a time.
    pub(crate) inspection_turn: Mutex<()>,
}

impl CheckRequests {
    pub(crate) fn ask(&self) {
        self.asked.send_modify(|count| *count += 1);
    }

    pub(crate) async fn ask_and_wait(&self) {
        self.ask();
        let asked = *self.asked.borrow();
        // cannot fail: `self` has the sender
        _ = self
            .served
            .subscribe()
            .wait_for(|served| *served >= asked)
            .await;
    }
}
