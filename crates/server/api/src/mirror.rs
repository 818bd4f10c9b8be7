//! A mirror of the registry that all requests share.
//!
//! The first request that needs it starts it. It ends when no request has used it for a while, so
//! that it costs nothing at rest.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use records::{Mirror, Registry};
use scheduler::PlanContext;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::snapshot::Snapshot;

/// Interval between checks for users. An unused mirror ends after one to two intervals.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Starts the mirror on demand and hands out handles to it. Cheap to clone.
#[derive(Clone)]
pub(super) struct SharedMirror {
    registry: Registry,
    closing: CancellationToken,
    current: Arc<Mutex<Option<MirrorHandle>>>,
    /// The threshold of mass-failure protection. A running mirror keeps its value.
    pub(super) brake_percent: u32,
}

/// A handle to the running mirror, which lives at least as long as its handles.
#[derive(Clone)]
pub(super) struct MirrorHandle {
    queries: mpsc::Sender<Query>,
    /// Revision of the mirror's snapshot; 0 until the first one is complete.
    revision: watch::Receiver<i64>,
}

/// A function to evaluate on the snapshot. The mirror's task runs it, so that nothing is locked.
type Query = Box<dyn FnOnce(&mut Snapshot) + Send>;

/// The mirror's task has ended. A new handle starts another one.
#[derive(Debug, thiserror::Error)]
#[error("the mirror of the registry is closed")]
pub(super) struct MirrorClosed;

impl SharedMirror {
    /// Creates a mirror that does not run yet. Cancelling `closing` ends it even while it is in
    /// use.
    pub(super) fn new(registry: Registry, closing: CancellationToken) -> Self {
        SharedMirror {
            registry,
            closing,
            current: Arc::default(),
            brake_percent: PlanContext::default().brake_percent,
        }
    }

    /// Returns a handle to the mirror, and starts the mirror if it does not run.
    pub(super) fn get(&self) -> MirrorHandle {
        let mut current = lock(&self.current);
        match &*current {
            Some(handle) if !handle.queries.is_closed() => handle.clone(),
            _ => current.insert(self.start()).clone(),
        }
    }

    /// Returns a handle to the mirror if it runs and has its first snapshot.
    pub(super) fn get_if_synced(&self) -> Option<MirrorHandle> {
        let current = lock(&self.current);
        let handle = current.as_ref()?;
        let is_synced = !handle.queries.is_closed() && *handle.revision.borrow() > 0;
        is_synced.then(|| handle.clone())
    }

    fn start(&self) -> MirrorHandle {
        let (query_sender, query_receiver) = mpsc::channel(16);
        let (revision_sender, revision_receiver) = watch::channel(0);
        let task = MirrorTask {
            queries: query_receiver,
            revision: revision_sender,
            current: self.current.clone(),
            brake_percent: self.brake_percent,
        };
        let run = task.run(self.registry.clone());
        tokio::spawn(self.closing.clone().run_until_cancelled_owned(run));
        MirrorHandle {
            queries: query_sender,
            revision: revision_receiver,
        }
    }
}

impl MirrorHandle {
    /// Evaluates `query` on the current snapshot. Waits for the first one if necessary.
    pub(super) async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&mut Snapshot) -> T + Send + 'static,
    ) -> Result<T, MirrorClosed> {
        let (result_sender, result_receiver) = oneshot::channel();
        let query: Query = Box::new(move |snapshot| {
            // fails if the request was cancelled, which is fine
            let _ = result_sender.send(query(snapshot));
        });
        self.queries.send(query).await.map_err(|_| MirrorClosed)?;
        result_receiver.await.map_err(|_| MirrorClosed)
    }

    /// Waits until the snapshot has the changes up to a revision. Returns early if the mirror closes.
    pub(super) async fn wait_for_revision(&mut self, revision: i64) {
        let _ = self.revision.wait_for(|reached| *reached >= revision).await;
    }

    /// Waits until the mirror has a revision that the store has reached. It asks for that revision,
    /// because the change may concern a key that the mirror does not see, such as one in the vault.
    pub(super) async fn catch_up(&mut self, revision: i64) {
        if *self.revision.borrow() < revision {
            _ = self
                .query(move |snapshot| snapshot.request_revision(revision))
                .await;
            self.wait_for_revision(revision).await;
        }
    }

    /// Waits until the snapshot has changed since the last call.
    pub(super) async fn changed(&mut self) -> Result<(), MirrorClosed> {
        self.revision.changed().await.map_err(|_| MirrorClosed)
    }
}

/// The task that owns the snapshot, follows the registry and answers queries.
struct MirrorTask {
    queries: mpsc::Receiver<Query>,
    revision: watch::Sender<i64>,
    current: Arc<Mutex<Option<MirrorHandle>>>,
    brake_percent: u32,
}

impl MirrorTask {
    async fn run(mut self, registry: Registry) {
        let Some(mirror) = self.connect(&registry).await else {
            return;
        };
        let mut snapshot = Snapshot::new(mirror, self.brake_percent);
        let (mut idle_check, mut was_asked) = (idle_check_interval(), false);
        loop {
            self.publish_revision(snapshot.cluster().revision);
            tokio::select! {
                () = snapshot.changed() => {}
                Some(query) = self.queries.recv() => {
                    was_asked = true;
                    query(&mut snapshot);
                }
                _ = idle_check.tick() => {
                    if !std::mem::take(&mut was_asked) && self.close_if_unused() {
                        return;
                    }
                }
            }
        }
    }

    /// Reads the first snapshot. Gives up when no request waits for it any more.
    async fn connect(&self, registry: &Registry) -> Option<Mirror> {
        let mirror = registry.mirror();
        tokio::pin!(mirror);
        let mut idle_check = idle_check_interval();
        loop {
            tokio::select! {
                mirror = &mut mirror => return Some(mirror),
                _ = idle_check.tick() => if self.close_if_unused() { return None },
            }
        }
    }

    fn publish_revision(&self, revision: i64) {
        self.revision
            .send_if_modified(|published| std::mem::replace(published, revision) != revision);
    }

    /// Gives up the handle that [`SharedMirror`] keeps if it is the last one. Later requests then
    /// start another mirror.
    fn close_if_unused(&self) -> bool {
        let mut current = lock(&self.current);
        // each handle has one receiver
        let is_unused = current.is_none() || self.revision.receiver_count() == 1;
        if is_unused {
            *current = None;
        }
        is_unused
    }
}

/// An interval whose first tick is due after a full period: a mirror must outlive its first query.
fn idle_check_interval() -> Interval {
    let first_tick = Instant::now() + IDLE_CHECK_INTERVAL;
    let mut interval = tokio::time::interval_at(first_tick, IDLE_CHECK_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

/// Locks the handle. Ignores poisoning: writers only make single assignments.
fn lock(current: &Mutex<Option<MirrorHandle>>) -> MutexGuard<'_, Option<MirrorHandle>> {
    current.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use store::Store;

    use super::*;

    async fn shared_mirror(closing: &CancellationToken) -> (SharedMirror, Store) {
        let store = Store::in_memory().await.unwrap();
        let channel = records::Channel::Tonic(store.channel());
        let registry = Registry::from_channel(channel, "/fleet/", Duration::from_secs(10))
            .await
            .unwrap();
        (SharedMirror::new(registry, closing.clone()), store)
    }

    async fn revision(handle: &MirrorHandle) -> Result<i64, MirrorClosed> {
        handle.query(|snapshot| snapshot.cluster().revision).await
    }

    #[tokio::test(start_paused = true)]
    async fn mirror_is_shared_while_in_use_and_ends_afterwards() {
        let (shared, _store) = shared_mirror(&CancellationToken::new()).await;
        let (first, second) = (shared.get(), shared.get());
        assert!(first.queries.same_channel(&second.queries));
        revision(&first).await.unwrap();
        tokio::time::sleep(IDLE_CHECK_INTERVAL * 3).await;
        assert!(!first.queries.is_closed(), "ended while in use");
        let queries = first.queries.clone();
        drop((first, second));
        queries.closed().await;
        revision(&shared.get()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn successive_queries_use_one_mirror() {
        let (shared, _store) = shared_mirror(&CancellationToken::new()).await;
        let first = shared.get().queries;
        for _ in 0..5 {
            let handle = shared.get();
            assert!(handle.queries.same_channel(&first));
            revision(&handle).await.unwrap();
            drop(handle);
            tokio::time::sleep(IDLE_CHECK_INTERVAL / 2).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn closing_ends_a_mirror_that_is_in_use() {
        let closing = CancellationToken::new();
        let (shared, _store) = shared_mirror(&closing).await;
        let mut handle = shared.get();
        revision(&handle).await.unwrap();
        closing.cancel();
        while handle.changed().await.is_ok() {}
        revision(&handle).await.unwrap_err();
    }
}
