//! Notices new runs of jobs, and new stamps of timers.
//!
//! A stamp is the file in which systemd keeps the time of a persistent timer's last run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use agent_plan::Version;
use model::UnitSpec;
use model::run::{Run, RunResult, RunUpdate};
use os::time::unix_millis;
use parking_lot::Mutex;
use systemd::Systemd;
use unitfile::{UnitName, UnitType};

use super::RunWriter;
use crate::failure::with_causes;

/// Passes what has changed in systemd on to a [`RunWriter`].
#[derive(Debug)]
pub(crate) struct RunObserver {
    writer: Arc<RunWriter>,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    /// The latest observation of each unit.
    latest: BTreeMap<UnitName, RunUpdate>,
    /// The unit that each timer starts.
    timers: BTreeMap<UnitName, UnitName>,
}

impl RunObserver {
    pub(crate) fn new(writer: Arc<RunWriter>) -> Self {
        let seen = Mutex::default();
        RunObserver { writer, seen }
    }

    /// Looks at the jobs and timers among `units`. Call this before their states are published, and
    /// before [`Systemd::endings`] lets systemd forget them.
    pub(crate) async fn observe(&self, systemd: &dyn Systemd, units: &[Arc<Version>]) {
        let of_type = |unit_type| {
            let specs = units.iter().map(|version| &version.spec);
            specs.filter(move |spec| {
                !spec.names.record.is_template() && spec.names.systemd.unit_type() == unit_type
            })
        };
        of_type(UnitType::Timer).for_each(|timer| self.observe_timer(systemd, timer));
        let has_timer = |name: &UnitName| self.seen.lock().timers.values().any(|unit| unit == name);
        let jobs = of_type(UnitType::Service)
            .filter(|spec| spec.kind.is_job() || has_timer(&spec.names.systemd));
        let jobs: Vec<UnitName> = jobs.map(|spec| spec.names.record.clone()).collect();
        if jobs.is_empty() {
            return;
        }
        match systemd.latest_runs(&jobs).await {
            Ok(mut runs) => {
                for job in &jobs {
                    let run = runs.remove(job).or_else(|| self.forgotten_run(job));
                    self.report(job, RunUpdate::Latest(run));
                }
            }
            // only log the error: all units count as changed when systemd is back
            Err(error) => tracing::debug!(error = %with_causes(&error), "cannot read runs of jobs"),
        }
    }

    /// Forgets a unit that has left the machine.
    pub(crate) fn forget(&self, name: &UnitName) {
        let mut seen = self.seen.lock();
        seen.latest.remove(name);
        seen.timers.remove(name);
        self.writer.forget(name);
        if name.unit_type() == UnitType::Timer {
            self.writer.timer_removed(name);
        }
    }

    fn observe_timer(&self, systemd: &dyn Systemd, spec: &UnitSpec) {
        let timer = &spec.names.record;
        if let Some(unit) = spec.kind.activated_unit() {
            self.seen.lock().timers.insert(timer.clone(), unit.clone());
        }
        if spec.has_shared_stamp()
            && let Some(stamp) = systemd.timer_stamps().and_then(|stamps| stamps.get(timer))
        {
            // round up, or the stamp could precede the time at which the timer was due
            self.report(
                timer,
                RunUpdate::TimerStamp(unix_millis(stamp).saturating_add(1)),
            );
        }
    }

    /// Returns the latest run of a job that systemd has removed from memory. If it was running, it
    /// has just succeeded: systemd keeps failed units.
    fn forgotten_run(&self, job: &UnitName) -> Option<Run> {
        let Some(RunUpdate::Latest(Some(mut run))) = self.seen.lock().latest.get(job).cloned()
        else {
            return None;
        };
        if run.ended.is_none() {
            run.ended = Some(unix_millis(SystemTime::now()));
            run.result = RunResult::Succeeded;
        }
        Some(run)
    }

    /// Passes an update to the writer if it is new. The writer looks up the ends that were not seen.
    fn report(&self, name: &UnitName, update: RunUpdate) {
        let mut seen = self.seen.lock();
        let previous = seen.latest.insert(name.clone(), update.clone());
        if previous.as_ref() != Some(&update) {
            self.writer.push(name, update);
        }
    }
}
