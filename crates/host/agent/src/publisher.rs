//! Publishes what this machine knows about its units: their states, events, completed removals, and
//! unit files that the records may have lost.
//!
//! Only changes are written. Now and then the publisher compares the records with what it has
//! written, and repairs those that were deleted or overwritten by hand.
//!
//! A *membership* is one registration of the machine. The states are tied to its lease, so a new
//! membership must write all of them again.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use model::UnitState;
use model::event::Event;
use parking_lot::Mutex;
use records::{Backoff, EventBatch, MemberError, Membership};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};
use unitfile::{UnitFile, UnitName};

use crate::event_queue::{Cause, EventQueue};
use crate::failure::with_causes;
use crate::runs::RunWriter;

/// After each write, changes are collected for this long.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Each start that waits for systemd lets changes be collected this much longer: 500 ms for 10
/// starts. An urgent change ends the wait. Batching pays, because each write costs all copies of
/// the store a flush, and the leader a plan.
const BATCH_INTERVAL_PER_START: Duration = Duration::from_millis(50);
const MAX_BATCH_INTERVAL: Duration = Duration::from_secs(2);

const MIN_RETRY_PAUSE: Duration = Duration::from_millis(100);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Longest time between two comparisons with the records; the shortest is half of it.
const CHECK_INTERVAL: Duration = Duration::from_secs(80);
/// The time between two comparisons after a rollback of the store, until the leader begins a new
/// epoch.
const EPOCH_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The states of this machine's units, and the changes that are not published yet.
#[derive(Debug)]
pub(crate) struct Publisher {
    /// Writes the runs of jobs. They are written before the states, so that the next machine of a
    /// job knows whether it has finished here.
    runs: Arc<RunWriter>,
    content: Mutex<Content>,
    changed: Notify,
    /// The records may have been rolled back.
    reset: Notify,
    /// Tells other components that a state has changed.
    pub(crate) state_changes: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Content {
    states: BTreeMap<UnitName, UnitState>,
    /// Units whose state is not published yet.
    changed: BTreeSet<UnitName>,
    /// Unit files to write back if the records have lost them.
    files: Arc<Vec<UnitFile>>,
    /// Completed removals, with the revisions of their orders.
    removals: BTreeMap<UnitName, i64>,
    /// Those of `removals` whose completion is not written to the records yet.
    unconfirmed_removals: BTreeMap<UnitName, i64>,
    events: EventQueue,
    /// The starts that wait for systemd.
    waiting_starts: u32,
    /// Whether a change is unpublished that is more than the progress of a start.
    is_urgent: bool,
}

/// A new state of a unit; none if the unit was removed.
type StateChange = (UnitName, Option<UnitState>);

/// Changes that are published together.
#[derive(Debug)]
struct PublishBatch {
    states: Vec<StateChange>,
    /// Written after the states, because the leader deletes unit files that nothing refers to.
    files: Arc<Vec<UnitFile>>,
    /// Confirmed after the states, so that the leader does not see a removed unit as still running.
    removals: BTreeMap<UnitName, i64>,
    events: Option<EventBatch>,
}

impl PublishBatch {
    fn is_empty(&self) -> bool {
        self.states.is_empty()
            && self.files.is_empty()
            && self.removals.is_empty()
            && self.events.is_none()
    }
}

impl Publisher {
    pub(crate) fn new(runs: Arc<RunWriter>) -> Self {
        Publisher {
            runs,
            content: Mutex::default(),
            changed: Notify::new(),
            reset: Notify::new(),
            state_changes: watch::Sender::default(),
        }
    }

    /// Keeps the next state of a job that has finished earlier from being reported as another run.
    pub(crate) fn set_finished(&self, name: &UnitName) {
        self.content.lock().events.set_finished(name);
    }

    /// Sets the state of a unit; none if the unit was removed.
    pub(crate) fn set_state(&self, name: &UnitName, state: Option<UnitState>, cause: Cause) {
        let mut content = self.content.lock();
        if content.states.get(name) == state.as_ref() {
            return;
        }
        content.events.record(name, state.as_ref(), cause);
        let was_starting = content.states.get(name).is_none_or(|known| known.starting);
        let goes_well = state
            .as_ref()
            .is_some_and(|new| new.starting || new.is_ready());
        let is_progress_of_start = was_starting && goes_well;
        content.is_urgent |= !is_progress_of_start;
        match state {
            Some(state) => content.states.insert(name.clone(), state),
            None => content.states.remove(name),
        };
        content.changed.insert(name.clone());
        self.state_changes.send_replace(());
        self.changed.notify_one();
    }

    /// Notes how many starts wait for systemd. Their states will follow soon.
    pub(crate) fn expect_starts(&self, count: u32) {
        let previous = std::mem::replace(&mut self.content.lock().waiting_starts, count);
        if count < previous {
            self.changed.notify_one();
        }
    }

    /// Publishes an event that is not a new state of a unit.
    pub(crate) fn push_event(&self, event: Event) {
        self.content.lock().events.push(event);
        self.changed.notify_one();
    }

    /// Sets the completed removals whose orders are still in the schedule, with the revisions of
    /// these orders.
    pub(crate) fn set_completed_removals(&self, removals: BTreeMap<UnitName, i64>) {
        let mut content = self.content.lock();
        if content.removals == removals {
            return;
        }
        let new_removals: Vec<(UnitName, i64)> = removals
            .iter()
            .filter(|(unit, order)| content.removals.get(*unit) != Some(*order))
            .map(|(unit, order)| (unit.clone(), *order))
            .collect();
        content.unconfirmed_removals.extend(new_removals);
        content.removals = removals;
        self.changed.notify_one();
    }

    /// All states at the start of the agent are set. From now on, changes are events.
    pub(crate) fn end_baseline(&self) {
        self.content.lock().events.end_baseline();
        self.changed.notify_one();
    }

    /// Returns all states as they are or will be published.
    pub(crate) fn states(&self) -> BTreeMap<UnitName, UnitState> {
        self.content.lock().states.clone()
    }

    /// Returns the units whose state is not published yet.
    pub(crate) fn unpublished(&self) -> BTreeSet<UnitName> {
        self.content.lock().changed.clone()
    }

    /// Publishes everything again, because the records may have been rolled back.
    pub(crate) fn reset(&self) {
        self.reset.notify_one();
    }

    /// Publishes under the current membership, and everything again under a new one. Never returns.
    /// `read_files` returns the unit files on this machine.
    pub(crate) async fn run(
        &self,
        mut memberships: watch::Receiver<Membership>,
        read_files: impl Fn() -> Vec<UnitFile>,
    ) {
        loop {
            let membership = memberships.borrow_and_update().clone();
            self.mark_all_changed(&membership.inherited_states);
            self.content.lock().files = Arc::new(read_files());
            tokio::select! {
                () = self.publish_changes(&membership, &read_files) => {}
                () = next_membership(&mut memberships) => {}
                () = self.reset.notified() => self.compare_with_records(&membership).await,
            }
        }
    }

    /// Publishes changes until the membership is lost, and then waits forever.
    async fn publish_changes(
        &self,
        membership: &Membership,
        read_files: &impl Fn() -> Vec<UnitFile>,
    ) {
        let mut retry_backoff = Backoff::new(MIN_RETRY_PAUSE, MAX_RETRY_PAUSE);
        let mut check_intervals = Backoff::new(CHECK_INTERVAL, CHECK_INTERVAL);
        let mut next_check = Instant::now() + check_intervals.next_delay();
        loop {
            if membership.is_awaiting_epoch() {
                // check sooner: the leader is about to decide by the published states
                next_check = next_check.min(Instant::now() + EPOCH_CHECK_INTERVAL);
            }
            // test the time after each event, so that a machine with constant changes checks too
            if next_check <= Instant::now() {
                self.content.lock().files = Arc::new(read_files());
                self.compare_with_records(membership).await;
                next_check = Instant::now() + check_intervals.next_delay();
            }
            if let Ok(batch) = timeout_at(next_check, self.next_batch(membership)).await {
                self.publish(membership, batch, &mut retry_backoff).await;
            }
        }
    }

    /// Writes a batch, or returns it to the unpublished changes if that fails. Never returns if the
    /// membership is lost.
    async fn publish(&self, membership: &Membership, batch: PublishBatch, backoff: &mut Backoff) {
        let PublishBatch {
            states,
            files,
            removals,
            events,
        } = batch;
        let published = async {
            self.runs.flush(&membership.machine.id).await?;
            membership
                .publish_with_events(&states, events.as_ref())
                .await?;
            membership.restore_files(&files).await?;
            membership.confirm_removals(&removals).await
        };
        match published.await {
            Ok(()) => {
                self.content.lock().published(&files, &removals);
                backoff.reset();
                self.collect_changes().await;
            }
            Err(MemberError::NotMember(_)) => pending().await,
            Err(MemberError::Registry(error)) => {
                let error = with_causes(&error);
                tracing::warn!(error, "cannot publish unit states; retrying");
                let names = states.into_iter().map(|(name, _)| name);
                self.content.lock().changed.extend(names);
                backoff.wait().await;
            }
        }
    }

    /// Pauses after a write. The pause shrinks as starts end, so that the last state is not delayed.
    async fn collect_changes(&self) {
        let written = Instant::now();
        tokio::time::sleep(BATCH_INTERVAL).await;
        loop {
            let end = written + self.content.lock().batch_interval();
            if end <= Instant::now() || timeout_at(end, self.changed.notified()).await.is_err() {
                return;
            }
        }
    }

    /// Finds states that are missing in the records, and records of units that this machine does
    /// not have.
    ///
    /// No write may be in progress meanwhile, or its states would count as lost.
    async fn compare_with_records(&self, membership: &Membership) {
        match membership.published_units().await {
            Ok(recorded) => self.content.lock().compare_with(&recorded),
            // only log the error: a lost membership shows at the next write
            Err(error) => {
                let error = with_causes(&error);
                tracing::debug!(error, "cannot check published unit states");
            }
        }
    }

    async fn next_batch(&self, membership: &Membership) -> PublishBatch {
        loop {
            let batch = self.content.lock().take_batch(membership);
            if !batch.is_empty() {
                return batch;
            }
            self.changed.notified().await;
        }
    }

    /// Marks all units as changed, including those that an earlier agent has published.
    fn mark_all_changed(&self, published: &BTreeSet<UnitName>) {
        let mut content = self.content.lock();
        let names: Vec<UnitName> = content.states.keys().chain(published).cloned().collect();
        content.changed.extend(names);
        self.changed.notify_one();
    }
}

/// Waits for another membership. Never returns if there will be none.
async fn next_membership(memberships: &mut watch::Receiver<Membership>) {
    if memberships.changed().await.is_err() {
        pending().await
    }
}

impl Content {
    fn batch_interval(&self) -> Duration {
        if self.is_urgent {
            return Duration::ZERO;
        }
        MAX_BATCH_INTERVAL.min(BATCH_INTERVAL_PER_START * self.waiting_starts)
    }

    /// Marks the units as changed that only this machine or only the records have.
    fn compare_with(&mut self, recorded: &BTreeSet<UnitName>) {
        let expected: BTreeSet<UnitName> = self.states.keys().cloned().collect();
        let different: Vec<&UnitName> = expected
            .symmetric_difference(recorded)
            .filter(|name| !self.changed.contains(*name))
            .collect();
        if let Some(first) = different.first() {
            let count = different.len();
            tracing::info!(%first, count, "republishing unit states that changed in the registry");
        }
        self.changed.extend(different.into_iter().cloned());
    }

    /// Takes the changes to publish. The states are put back if the write fails; the rest stays
    /// until it has succeeded.
    fn take_batch(&mut self, membership: &Membership) -> PublishBatch {
        self.is_urgent = false;
        let changed = std::mem::take(&mut self.changed);
        let state_change = |name: UnitName| {
            let state = self.states.get(&name).cloned();
            (name, state)
        };
        PublishBatch {
            states: changed.into_iter().map(state_change).collect(),
            files: Arc::clone(&self.files),
            removals: self.unconfirmed_removals.clone(),
            events: self.events.next_batch(membership),
        }
    }

    /// Removes what was written. New changes may have been added meanwhile.
    fn published(&mut self, files: &Arc<Vec<UnitFile>>, removals: &BTreeMap<UnitName, i64>) {
        self.events.written();
        if Arc::ptr_eq(&self.files, files) {
            self.files = Arc::default();
        }
        self.unconfirmed_removals
            .retain(|unit, order| removals.get(unit) != Some(order));
    }
}
