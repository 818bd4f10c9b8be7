//! Writes this machine's run logs, and adds the last line of each run.
//!
//! A *run log* is the record with the latest runs of a job on one machine. When a run ends, its
//! result is written first. Its last line of output is then read from the journal, and written as
//! a further update.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, SystemTime};

use model::MachineId;
use model::run::{MAX_RUNS, Run, RunResult, RunUpdate};
use os::time::{boot_time, unix_millis};
use parking_lot::Mutex;
use records::{Backoff, Registry};
use systemd::Systemd;
use tokio::sync::Notify;
use unitfile::UnitName;

use super::stamps::remove_leftovers;
use crate::failure::with_causes;

/// How many updates of a unit are kept while the records are unavailable: enough to fill its log.
const MAX_UPDATES: usize = 4 * MAX_RUNS;
const MIN_RETRY_PAUSE: Duration = Duration::from_millis(500);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The updates of run logs that are not written yet.
#[derive(Debug)]
pub(crate) struct RunWriter {
    registry: Registry,
    pending: Mutex<Pending>,
    /// Held during a write, so that updates take effect in their order.
    writing: tokio::sync::Mutex<()>,
    has_work: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    updates: BTreeMap<UnitName, Vec<RunUpdate>>,
    /// Runs whose end was not seen, each from its start to that of the next one.
    without_result: BTreeMap<UnitName, Vec<Range<u64>>>,
    /// The start of each unit's latest lost run whose end was looked up.
    looked_up: BTreeMap<UnitName, u64>,
    /// Recorded runs whose last line is still to be read.
    without_line: BTreeMap<UnitName, Vec<Run>>,
    /// Timers that have left the machine, and may have left a stamp.
    removed_timers: BTreeSet<UnitName>,
}

impl RunWriter {
    pub(crate) fn new(registry: Registry) -> Self {
        RunWriter {
            registry,
            pending: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            has_work: Notify::new(),
        }
    }

    pub(super) fn push(&self, unit: &UnitName, update: RunUpdate) {
        let mut pending = self.pending.lock();
        let updates = pending.updates.entry(unit.clone()).or_default();
        push_bounded(updates, update, MAX_UPDATES);
        self.has_work.notify_one();
    }

    /// Forgets a unit that has left the machine.
    pub(super) fn forget(&self, unit: &UnitName) {
        self.pending.lock().looked_up.remove(unit);
    }

    /// Notes that a timer has left the machine. Its stamp (the time of its last run) is deleted
    /// once the records have it, unless the timer is to return.
    pub(super) fn timer_removed(&self, timer: &UnitName) {
        self.pending.lock().removed_timers.insert(timer.clone());
        self.has_work.notify_one();
    }

    /// Writes updates as they arrive. Never returns.
    pub(crate) async fn run(&self, machine: &MachineId, systemd: &dyn Systemd) {
        loop {
            let mut backoff = Backoff::new(MIN_RETRY_PAUSE, MAX_RETRY_PAUSE);
            while let Err(error) = self.flush_with_lines(machine, systemd).await {
                tracing::warn!(error = %with_causes(&error), "cannot record runs; retrying");
                backoff.wait().await;
            }
            self.has_work.notified().await;
        }
    }

    /// Writes all updates so far. Cancel safe.
    pub(crate) async fn flush(&self, machine: &MachineId) -> Result<(), records::Error> {
        let _writing = self.writing.lock().await;
        let now = SystemTime::now();
        let batch = self.pending.lock().updates.clone();
        let updates = Vec::from_iter(batch.clone());
        let changed = self.registry.update_run_logs(machine, &updates).await?;
        let mut pending = self.pending.lock();
        let is_written = |unit: &UnitName, update: &RunUpdate| {
            batch
                .get(unit)
                .is_some_and(|written| written.contains(update))
        };
        pending.updates.retain(|unit, updates| {
            updates.retain(|update| !is_written(unit, update));
            !updates.is_empty()
        });
        // a run of an earlier boot may have no end, and would get that of a later run
        let this_boot = now.checked_sub(boot_time()).map_or(0, unix_millis)..unix_millis(now);
        for (unit, log) in changed {
            // systemd forgets a run that succeeds while fleetd is down, and the journal does not
            for period in log.lost_periods(this_boot.clone()) {
                if pending.looked_up.get(&unit) < Some(&period.start) {
                    pending.looked_up.insert(unit.clone(), period.start);
                    let periods = pending.without_result.entry(unit.clone()).or_default();
                    push_bounded(periods, period, MAX_RUNS);
                    self.has_work.notify_one();
                }
            }
            // the runs whose end was just written still need their last line from the journal
            for run in log.runs {
                let has_output = matches!(run.result, RunResult::Succeeded | RunResult::Failed);
                let is_just_written = is_written(&unit, &RunUpdate::Latest(Some(run.clone())))
                    || is_written(&unit, &RunUpdate::Ended(run.clone()));
                if has_output && is_just_written {
                    let runs = pending.without_line.entry(unit.clone()).or_default();
                    push_bounded(runs, run, MAX_RUNS);
                    self.has_work.notify_one();
                }
            }
        }
        Ok(())
    }

    /// Writes all updates so far, and then what the journal adds to the runs that have ended.
    /// The journal is slow, so unit states do not wait for it.
    pub(crate) async fn flush_with_lines(
        &self,
        machine: &MachineId,
        systemd: &dyn Systemd,
    ) -> Result<(), records::Error> {
        // take the list before the flush, so that the records have the stamps of all these timers
        let timers = Vec::from_iter(self.pending.lock().removed_timers.clone());
        self.flush(machine).await?;
        if let Some(stamps) = systemd.timer_stamps() {
            Box::pin(remove_leftovers(&timers, machine, &self.registry, &stamps)).await?;
        }
        self.pending
            .lock()
            .removed_timers
            .retain(|timer| !timers.contains(timer));
        self.queue_journal_updates(systemd).await;
        self.flush(machine).await
    }

    /// Reads the missing results and last lines from the journal, and queues them as updates.
    async fn queue_journal_updates(&self, systemd: &dyn Systemd) {
        let without_result = std::mem::take(&mut self.pending.lock().without_result);
        for (unit, periods) in without_result {
            for period in periods {
                if let Some(run) = systemd.logged_run(&unit, period).await {
                    self.push(&unit, RunUpdate::Ended(run));
                }
            }
        }
        let without_line = std::mem::take(&mut self.pending.lock().without_line);
        for (unit, runs) in without_line {
            for run in runs {
                if let Some(line) = systemd.last_line(&unit, &run).await {
                    self.push(&unit, RunUpdate::LastLine(run.started, line));
                }
            }
        }
    }
}

/// Appends an item, and drops the oldest beyond `max`.
fn push_bounded<T>(items: &mut Vec<T>, item: T, max: usize) {
    items.push(item);
    items.drain(..items.len().saturating_sub(max));
}
