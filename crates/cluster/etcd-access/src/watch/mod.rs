//! Watches of key ranges that survive disconnects, compactions and rollbacks.
//!
//! A *rollback* means that etcd was restored to an earlier state. To *list* a range is to read all
//! its records. The result, a *snapshot*, arrives as a complete update: at the start, and again
//! whenever the watch cannot continue where it ended.

mod task;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd_client::KeyValue;
use tokio::sync::{Notify, mpsc};
use tokio_util::task::AbortOnDropHandle;

use crate::{Etcd, Range};
use task::{Relist, WatchTask};

/// Number of updates that are buffered for a busy reader. Beyond it, the watch waits.
const BUFFERED_UPDATES: usize = 64;

/// What has happened in a watched range.
#[derive(Debug)]
pub struct RangeUpdate {
    /// The revision at which the range has the resulting records.
    pub revision: i64,
    /// Whether `changes` has all records of the range, which replace the known ones.
    pub is_complete: bool,
    /// In their order. Empty if only the revision has advanced.
    pub changes: Vec<KeyChange>,
}

/// A record that was written or deleted.
#[derive(Debug, Clone)]
pub struct KeyChange {
    /// The record. If it was deleted, only its key and revision are meaningful.
    pub record: KeyValue,
    /// Whether the record was deleted.
    pub deleted: bool,
}

impl KeyChange {
    /// The record, unless it was deleted.
    pub fn written(&self) -> Option<&KeyValue> {
        (!self.deleted).then_some(&self.record)
    }
}

/// A watch of a key range, which ends when it is dropped.
///
/// The first update is [complete](RangeUpdate::is_complete), unless the watch begins at a known
/// [revision](RangeWatch::since). After that, all changes follow without gaps or duplicates.
pub struct RangeWatch {
    updates: mpsc::Receiver<RangeUpdate>,
    handle: WatchHandle,
    task: AbortOnDropHandle<()>,
}

/// What others than its reader may do with a watch. The handles of one watch are equal.
#[derive(Clone)]
pub struct WatchHandle {
    is_connected: Arc<AtomicBool>,
    progress_wanted: Arc<Notify>,
}

impl RangeWatch {
    /// Watches a range of few records. It is listed again after each disconnect, which is as cheap
    /// as verifying that nothing was missed.
    pub fn small(etcd: Arc<Etcd>, range: Range) -> Self {
        RangeWatch::start(etcd, vec![range.clone()], range, 0, Relist::AfterDisconnect)
    }

    /// Watches a large range. The snapshot contains only the `listed` parts of it.
    pub fn large(etcd: Arc<Etcd>, range: Range, listed: Vec<Range>) -> Self {
        RangeWatch::start(etcd, listed, range, 0, Relist::IfNeeded)
    }

    /// Watches a range for changes after `revision`. There is no snapshot, unless these changes are
    /// not available any more.
    pub fn since(etcd: Arc<Etcd>, range: Range, revision: i64) -> Self {
        let first = revision + 1;
        RangeWatch::start(etcd, vec![range.clone()], range, first, Relist::IfNeeded)
    }

    /// Starts the task. With `next_revision` 0, it begins with a snapshot.
    fn start(
        etcd: Arc<Etcd>,
        listed: Vec<Range>,
        range: Range,
        next_revision: i64,
        relist: Relist,
    ) -> Self {
        let (sender, updates) = mpsc::channel(BUFFERED_UPDATES);
        let is_connected = Arc::new(AtomicBool::new(false));
        let task = WatchTask::new(
            etcd,
            listed,
            range,
            next_revision,
            relist,
            sender,
            is_connected.clone(),
        );
        RangeWatch {
            updates,
            handle: WatchHandle {
                is_connected,
                progress_wanted: task.progress_wanted.clone(),
            },
            task: AbortOnDropHandle::new(tokio::spawn(task.run())),
        }
    }

    /// Waits for the next update, through any outage. Cancel safe.
    pub async fn next(&mut self) -> RangeUpdate {
        if let Some(update) = self.updates.recv().await {
            return update;
        }
        // while the receiver exists, the task can only end by a panic: propagate it
        match (&mut self.task).await {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => std::future::pending().await,
        }
    }

    /// Returns the next update if it has already arrived.
    pub fn try_next(&mut self) -> Option<RangeUpdate> {
        self.updates.try_recv().ok()
    }

    /// Whether the watch is connected, so that changes arrive at once.
    pub fn is_connected(&self) -> bool {
        self.handle.is_connected()
    }

    /// Returns a handle, which does not keep the watch alive.
    pub fn handle(&self) -> WatchHandle {
        self.handle.clone()
    }
}

impl WatchHandle {
    /// Asks the embedded store for an update with its present revision, which also counts changes
    /// outside of the range. Does nothing with an external etcd, which may report a revision before
    /// it has sent the changes up to there.
    pub fn request_progress(&self) {
        self.progress_wanted.notify_one();
    }

    /// Whether the watch is connected, so that changes arrive at once.
    pub fn is_connected(&self) -> bool {
        self.is_connected.load(Ordering::Relaxed)
    }
}

impl PartialEq for WatchHandle {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.is_connected, &other.is_connected)
    }
}
