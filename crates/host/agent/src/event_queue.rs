//! Events about this machine's units that have not been published yet.

use std::collections::BTreeMap;

use model::UnitState;
use model::event::{Event, EventKind, MAX_UNSUMMARIZED, UnitEventRecorder, summarize};
use os::time::unix_time;
use records::{EventBatch, Membership};
use unitfile::UnitName;

/// Why the state of a unit has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The state says all that is known.
    InState,
    /// The agent knows better than systemd.
    Known(&'static str),
    /// The unit has crashed, and the journal is being searched.
    Pending,
}

/// Derives events from state changes, and keeps them until they are written.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    recorder: UnitEventRecorder,
    /// Whether the states at the start of the agent are complete. Before that, state changes are no
    /// events.
    has_baseline: bool,
    events: Vec<Event>,
    /// Failures whose cause is being read from the journal. The next state of the unit has it.
    unexplained: BTreeMap<UnitName, Event>,
    /// A batch that may have been written: its outcome is unknown until [`EventQueue::written`].
    pending_batch: Option<EventBatch>,
}

impl EventQueue {
    /// Records that the state of a unit has changed.
    pub(crate) fn record(&mut self, unit: &UnitName, state: Option<&UnitState>, cause: Cause) {
        if !self.has_baseline {
            return self.recorder.set_baseline(unit, state);
        }
        if let Some(mut failure) = self.unexplained.remove(unit) {
            if let Some(state) = state.filter(|state| !state.crash.is_empty()) {
                failure.reason = format!("{}: {}", failure.reason, state.crash);
            }
            self.events.push(failure);
        }
        let reason = match cause {
            Cause::Known(reason) => Some(reason),
            Cause::InState | Cause::Pending => None,
        };
        match self.recorder.record(unit, state, reason, unix_time()) {
            Some(event) if event.kind == EventKind::Failed && cause == Cause::Pending => {
                self.unexplained.insert(unit.clone(), event);
            }
            event => self.events.extend(event),
        }
        if self.events.len() > MAX_UNSUMMARIZED {
            // summarize the backlog, which grows while etcd is unreachable
            self.events = summarize(std::mem::take(&mut self.events));
        }
    }

    /// Notes that a job is not run, because it has finished earlier.
    pub(crate) fn set_finished(&mut self, unit: &UnitName) {
        self.recorder.set_finished(unit);
    }

    /// Records something that is not the state of a unit.
    pub(crate) fn push(&mut self, event: Event) {
        self.events.push(Event {
            time: Some(unix_time()),
            ..event
        });
    }

    /// Ends the baseline, and records how many units were active already. Has no effect when the
    /// same agent is run again.
    pub(crate) fn end_baseline(&mut self) {
        if std::mem::replace(&mut self.has_baseline, true) {
            return;
        }
        let active_units = self.recorder.active_units();
        if active_units > 0 {
            self.events.push(Event {
                count: active_units,
                time: Some(unix_time()),
                ..Event::new(EventKind::Adopted).with_reason("running when fleetd started")
            });
        }
    }

    /// Returns the events to write next, the same ones until they are
    /// [written](EventQueue::written).
    pub(crate) fn next_batch(&mut self, membership: &Membership) -> Option<EventBatch> {
        if self.pending_batch.is_none() {
            self.pending_batch = membership.event_batch(std::mem::take(&mut self.events));
        }
        self.pending_batch.clone()
    }

    /// The latest batch was written.
    pub(crate) fn written(&mut self) {
        self.pending_batch = None;
    }
}
