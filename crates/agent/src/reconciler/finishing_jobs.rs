//! Lets running jobs end before they get another file or leave the machine
//! (`WaitForJobSec=`), and before a unit does whose stop would stop them.
//!
//! A job that an operator stops, unloads or destroys is stopped at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fleet::{ActiveState, Assignment, DesiredState};
use registry::{Registry, ScheduleWatch};
use tokio::time::Instant;
use unitfile::UnitName;

use super::FAR_FUTURE;
use super::tasks::Tasks;
use crate::failure::with_causes;
use crate::task_result::TaskResult;
use crate::unit::{ManagedUnit, ManagedUnits};
use crate::unit_files::UnitFiles;

/// Pause between two looks at the jobs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Running jobs that are stopped only if they do not end in time.
#[derive(Debug, Default)]
pub(super) struct FinishingJobs {
    /// By the unit whose stop waits: the job itself, or a unit that it depends on.
    jobs: BTreeMap<UnitName, FinishingJob>,
    /// The units that timers start. A timer may leave the machine while its job ends.
    timer_jobs: BTreeSet<UnitName>,
    /// When to look at them again.
    next_check: Option<Instant>,
}

#[derive(Debug)]
struct FinishingJob {
    /// When the job is stopped at the latest.
    stop_at: Instant,
    /// What follows on this machine; none if the job leaves it.
    next: Option<Assignment>,
    /// Whether an operator has stopped the job meanwhile.
    is_stopped: bool,
}

impl FinishingJobs {
    pub(super) fn next_check(&self) -> Instant {
        let next_check = self.next_check.filter(|_| !self.jobs.is_empty());
        next_check.unwrap_or_else(|| Instant::now() + FAR_FUTURE)
    }

    /// An operator has stopped these jobs.
    pub(super) fn stopped(&mut self, names: &[UnitName]) {
        for name in names {
            if let Some(job) = self.jobs.get_mut(name) {
                job.is_stopped = true;
            }
        }
    }

    /// Removes the jobs from `stops` that may end by themselves.
    pub(super) fn let_finish(
        &mut self,
        stops: &mut Vec<UnitName>,
        units: &ManagedUnits,
        schedule: &ScheduleWatch,
        files: &UnitFiles,
    ) {
        if self.jobs.is_empty() {
            self.timer_jobs.clear();
            if stops.is_empty() {
                return;
            }
        }
        self.timer_jobs.extend(files.timer_jobs(units.keys()));
        let running = running_jobs(units, &self.timer_jobs, files);
        self.jobs.retain(|name, _| running.contains_key(name));
        stops.retain(|name| {
            let waiting = units.get(name).zip(running.get(name));
            !waiting.is_some_and(|(unit, wait)| self.may_finish(name, unit, *wait, schedule))
        });
    }

    fn may_finish(
        &mut self,
        name: &UnitName,
        unit: &ManagedUnit,
        wait: Duration,
        schedule: &ScheduleWatch,
    ) -> bool {
        let assignment = schedule.assignments.get(name);
        // an operator has stopped the unit, which keeps its file
        if assignment.is_some_and(|assignment| Some(assignment.hash) == unit.file) {
            return false;
        }
        let now = Instant::now();
        if !self.jobs.contains_key(name) {
            tracing::info!(unit = %name, limit = ?wait, "waiting for the end of a running job");
            let job = FinishingJob {
                stop_at: now.checked_add(wait).unwrap_or(now + FAR_FUTURE),
                next: assignment.cloned(),
                is_stopped: false,
            };
            self.jobs.insert(name.clone(), job);
            self.next_check = Some(now);
        }
        let job = self.jobs.get_mut(name);
        job.is_some_and(|job| {
            job.follow(assignment);
            !job.is_stopped && now < job.stop_at
        })
    }

    /// Finds out in the background whether an operator has stopped jobs that are to leave this
    /// machine: their removal looks the same as that of units which move.
    pub(super) fn check(&mut self, units: &ManagedUnits, registry: &Registry, tasks: &mut Tasks) {
        self.next_check = Some(Instant::now() + CHECK_INTERVAL);
        let leaving = self.jobs.iter().filter(|(_, job)| job.next.is_none());
        let leaving: Vec<(UnitName, DesiredState)> = leaving
            .map(|(name, _)| {
                let unit = units.get(name);
                let is_launched = unit.is_some_and(|unit| unit.phase.is_launched());
                let desired = if is_launched {
                    DesiredState::Launched
                } else {
                    DesiredState::Loaded
                };
                (name.clone(), desired)
            })
            .collect();
        if leaving.is_empty() {
            return;
        }
        let (registry, results) = (registry.clone(), tasks.sender());
        tasks.spawn(async move {
            let names: Vec<UnitName> = leaving.iter().map(|(name, _)| name.clone()).collect();
            let cluster = match registry.placements(&names).await {
                Ok(cluster) => cluster,
                Err(error) => {
                    tracing::debug!(error = %with_causes(&error), "cannot check finishing jobs");
                    return;
                }
            };
            let is_stopped = |(name, desired): &(UnitName, DesiredState)| {
                let unit = cluster.units.get(name);
                unit.is_none_or(|unit| unit.desired < *desired)
            };
            let stopped = leaving.into_iter().filter(is_stopped);
            let stopped: Vec<UnitName> = stopped.map(|(name, _)| name).collect();
            if !stopped.is_empty() {
                drop(results.send(TaskResult::JobsStopped(stopped)));
            }
        });
    }
}

/// Returns the running jobs and the units whose stop would stop one, with the time for which the
/// jobs may run on.
fn running_jobs(
    units: &ManagedUnits,
    timer_jobs: &BTreeSet<UnitName>,
    files: &UnitFiles,
) -> BTreeMap<UnitName, Duration> {
    let jobs = units.iter().filter_map(|(name, unit)| {
        let state = unit.active_state().filter(|_| unit.file.is_some())?;
        let has_timer = timer_jobs.contains(name);
        // reading all files would be expensive
        if state != ActiveState::Activating && !has_timer {
            return None;
        }
        let wait = files.job_wait(name, has_timer)?;
        wait.is_running(state).then_some((name, wait.limit))
    });
    let mut waits = BTreeMap::new();
    for (job, wait) in jobs {
        for unit in files
            .stop_dependencies(job)
            .into_iter()
            .chain([job.clone()])
        {
            let longest = waits.entry(unit).or_insert(wait);
            *longest = wait.max(*longest);
        }
    }
    waits
}

impl FinishingJob {
    /// Records the unit's present assignment. An operator who stops a unit changes only its
    /// desired state.
    fn follow(&mut self, assignment: Option<&Assignment>) {
        if let (Some(next), Some(assignment)) = (&self.next, assignment)
            && next.hash == assignment.hash
            && assignment.desired < next.desired
        {
            self.is_stopped = true;
        }
        self.next = assignment.cloned();
    }
}
