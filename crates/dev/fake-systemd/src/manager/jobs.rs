//! The job queue: each unit has at most one job, which runs when the jobs before it have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use systemd::{Job, JobResult};
use tokio::sync::oneshot;
use unitfile::{UnitName, UnitType};

use super::Manager;
use crate::definition::Dependency::{self, After, Before, BindsTo, Requires, Requisite};
use crate::disk::LoadState;
use crate::unit::{Attempt, Failure, State};

/// `StartLimitBurst=`
const START_LIMIT: u32 = 5;

/// What a job does. The order matters: when two jobs of a unit are merged, the later variant
/// remains, so `Start` and `Restart` become `Restart`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JobType {
    VerifyActive,
    Start,
    /// A stop, which then becomes a start.
    Restart,
    Stop,
}

impl JobType {
    fn stops(self) -> bool {
        matches!(self, JobType::Stop | JobType::Restart)
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            JobType::VerifyActive => "verify-active",
            JobType::Start => "start",
            JobType::Restart => "restart",
            JobType::Stop => "stop",
        }
    }
}

#[derive(Debug)]
struct QueuedJob {
    job_type: JobType,
    is_running: bool,
    callers: Vec<oneshot::Sender<JobResult>>,
}

#[derive(Debug, Default)]
pub(crate) struct JobQueue {
    jobs: BTreeMap<UnitName, QueuedJob>,
    /// The units whose jobs may be able to run. The flag is true for services, which sorts them
    /// last, as in systemd.
    run_queue: BTreeSet<(bool, UnitName)>,
}

impl JobQueue {
    pub(crate) fn get(&self, name: &UnitName) -> Option<JobType> {
        self.jobs.get(name).map(|job| job.job_type)
    }

    pub(crate) fn has(&self, name: &UnitName) -> bool {
        self.jobs.contains_key(name)
    }

    pub(crate) fn starts(&self, name: &UnitName) -> bool {
        matches!(self.get(name), Some(JobType::Start | JobType::Restart))
    }

    pub(crate) fn stops(&self, name: &UnitName) -> bool {
        self.get(name).is_some_and(JobType::stops)
    }

    pub(crate) fn conflicts(&self, name: &UnitName, new: JobType) -> bool {
        let queued = self.get(name);
        queued.is_some_and(|queued| (queued == JobType::Stop) != (new == JobType::Stop))
    }

    pub(crate) fn list(&self) -> BTreeMap<UnitName, &'static str> {
        let jobs = self.jobs.iter();
        jobs.map(|(name, job)| (name.clone(), job.job_type.as_str()))
            .collect()
    }

    /// Returns the job of a unit for a caller.
    pub(crate) fn subscribe(&mut self, name: &UnitName) -> Job {
        let (sender, job) = Job::new();
        if let Some(queued) = self.jobs.get_mut(name) {
            queued.callers.push(sender);
        }
        job
    }

    /// Lets all callers lose the results of their jobs.
    pub(crate) fn lose_callers(&mut self) {
        self.jobs.values_mut().for_each(|job| job.callers.clear());
    }

    /// Lets the job of a unit check whether it can run.
    pub(crate) fn wake(&mut self, name: &UnitName) {
        let is_service = name.unit_type() == UnitType::Service;
        self.run_queue.insert((is_service, name.clone()));
    }

    fn set_running(&mut self, name: &UnitName, job_type: JobType) {
        self.update(name, job_type, true);
    }

    fn set_waiting(&mut self, name: &UnitName, job_type: JobType) {
        self.update(name, job_type, false);
    }

    fn update(&mut self, name: &UnitName, job_type: JobType, is_running: bool) {
        if let Some(job) = self.jobs.get_mut(name) {
            (job.job_type, job.is_running) = (job_type, is_running);
        }
    }
}

impl Manager {
    pub(crate) fn install_job(&mut self, name: &UnitName, job_type: JobType) {
        if self.jobs.conflicts(name, job_type) {
            self.remove_job(name, &JobResult::Canceled);
        }
        let job = self.jobs.jobs.entry(name.clone()).or_insert(QueuedJob {
            job_type,
            is_running: false,
            callers: Vec::new(),
        });
        if job_type > job.job_type {
            (job.job_type, job.is_running) = (job_type, false);
        }
        self.jobs.wake(name);
        self.changes.push(name.clone());
    }

    /// Runs all jobs that can run. Returns false if none had to be looked at.
    pub(crate) fn run_jobs(&mut self) -> bool {
        let has_work = !self.jobs.run_queue.is_empty();
        while let Some((_, name)) = self.jobs.run_queue.pop_first() {
            let waiting = self.jobs.jobs.get(&name).filter(|job| !job.is_running);
            let job_type = waiting.map(|job| job.job_type);
            if let Some(job_type) = job_type.filter(|job| self.is_runnable(&name, *job)) {
                self.run_job(&name, job_type);
            }
        }
        has_work
    }

    /// Lets the job of a unit follow its new state. Returns whether the job expects that state.
    pub(crate) fn advance_job(&mut self, name: &UnitName, state: State) -> bool {
        let Some(job) = self.jobs.jobs.get(name) else {
            return false;
        };
        let (stops, is_running) = (job.job_type.stops(), job.is_running);
        self.jobs.wake(name);
        let (has_ended, is_under_way) = if stops {
            (state.is_down(), state.is_deactivating())
        } else {
            (state.is_active(), state.is_activating())
        };
        if has_ended {
            self.finish_job(name, &JobResult::Done);
        } else if is_running && !is_under_way {
            match state {
                State::Dead => self.finish_job(name, &JobResult::Done),
                _ if stops || state == State::Failed => self.fail_job(name, "failed"),
                _ => {}
            }
            return false;
        }
        true
    }

    /// Whether a job need not wait for other jobs. If web.service has `After=db.service`, a start
    /// of web waits for any job of db, and any job of db waits for a stop of web.
    fn is_runnable(&self, name: &UnitName, job: JobType) -> bool {
        let earlier = self.ordered(name, After, Before);
        let later = self.ordered(name, Before, After);
        (job.stops() || !earlier.iter().any(|unit| self.jobs.has(unit)))
            && !later.iter().any(|unit| self.jobs.stops(unit))
    }

    /// Returns the units that `name` lists under `own`, and those that list `name` under `theirs`.
    /// With `After` and `Before`, these are all units that start before `name`.
    fn ordered(&self, name: &UnitName, own: Dependency, theirs: Dependency) -> Vec<UnitName> {
        let mut units = self.dependencies(name, &[own]);
        units.extend(self.dependents(name, &[theirs]));
        units
    }

    fn run_job(&mut self, name: &UnitName, job: JobType) {
        self.jobs.set_running(name, job);
        let state = self.state(name);
        match job {
            JobType::Start | JobType::VerifyActive if state.is_active() => {
                self.finish_job(name, &JobResult::Done);
            }
            JobType::Start => self.start_unit(name),
            JobType::VerifyActive if state.is_activating() => self.jobs.set_waiting(name, job),
            JobType::VerifyActive => self.finish_job(name, &JobResult::Skipped),
            _ if state.is_down() => self.finish_job(name, &JobResult::Done),
            _ if name.unit_type() == UnitType::Service => self.stop_service(name),
            _ => self.set_state(name, State::Dead),
        }
    }

    fn start_unit(&mut self, name: &UnitName) {
        let (state, definition) = (self.state(name), self.definition(name));
        if self.unit(name).loaded.state != LoadState::Loaded {
            return self.fail_job(name, "failed");
        }
        if !state.is_activating() {
            let unmet_condition = definition.unmet_condition();
            let is_skipped = unmet_condition.is_some();
            self.unit(name).attempt = Some(Attempt {
                started: SystemTime::now(),
                ended: None,
                unmet_condition,
                has_exited: false,
            });
            if is_skipped {
                return self.finish_job(name, &JobResult::Done);
            }
        }
        let earlier = self.ordered(name, After, Before);
        let is_missing = |unit: &UnitName| earlier.contains(unit) && !self.state(unit).is_active();
        if self.dependencies(name, &[BindsTo]).iter().any(is_missing) {
            return self.fail_job(name, "dependency");
        }
        if state.is_deactivating() || state == State::AutoRestart {
            return self.jobs.set_waiting(name, JobType::Start);
        }
        if state.is_activating() {
            return;
        }
        let unit = self.unit(name);
        if !unit
            .starts
            .allows(START_LIMIT, definition.start_limit_interval)
        {
            unit.failure = unit.failure.or(Some(Failure::StartLimit));
            return self.set_state(name, State::Failed);
        }
        match name.unit_type() {
            UnitType::Service => self.start_service(name),
            UnitType::Socket | UnitType::Timer | UnitType::Path => self.start_trigger(name),
            _ => {
                self.begin_invocation(name);
                self.set_state(name, State::Active);
            }
        }
    }

    pub(crate) fn fail_job(&mut self, name: &UnitName, reason: &str) {
        self.finish_job(name, &JobResult::Failed(reason.to_owned()));
    }

    /// Ends a job, and the start jobs that cannot succeed after it.
    fn finish_job(&mut self, name: &UnitName, result: &JobResult) {
        let needed_by: &[Dependency] = match (self.jobs.get(name), result) {
            (None, _) => return,
            (Some(JobType::Restart), JobResult::Done) => {
                self.jobs.set_waiting(name, JobType::Start);
                self.jobs.wake(name);
                return self.wake_neighbors(name);
            }
            (Some(JobType::Stop | JobType::Restart), _) => &[],
            (_, JobResult::Done) if self.state(name).is_active() => &[],
            (_, JobResult::Done) => &[Requisite],
            _ => &[Requires, Requisite, BindsTo],
        };
        if self.jobs.starts(name) {
            self.log_start(name, result);
        }
        self.remove_job(name, result);
        for dependent in self.dependents(name, needed_by) {
            if self.jobs.get(&dependent).is_some_and(|job| !job.stops()) {
                self.fail_job(&dependent, "dependency");
            }
        }
    }

    fn remove_job(&mut self, name: &UnitName, result: &JobResult) {
        let job = self.jobs.jobs.remove(name);
        for caller in job.into_iter().flat_map(|job| job.callers) {
            // the caller may have dropped the job
            let _ = caller.send(result.clone());
        }
        self.changes.push(name.clone());
        self.notify_triggers(name);
        self.wake_neighbors(name);
    }

    fn wake_neighbors(&mut self, name: &UnitName) {
        let earlier = self.ordered(name, After, Before);
        for unit in earlier.iter().chain(&self.ordered(name, Before, After)) {
            self.jobs.wake(unit);
        }
    }
}
