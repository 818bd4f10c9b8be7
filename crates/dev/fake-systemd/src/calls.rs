//! The calls of the trait [`Systemd`], with the effects that [`DbusSystemd`](systemd::DbusSystemd) has.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use model::run::Run;
use systemd::{ChangeQueue, Job, JobResult, JournalBusy, RunEnd, Status, Systemd, SystemdError};
use unitfile::{UnitName, UnitType};

use crate::disk::LoadState;
use crate::manager::Manager;
use crate::manager::jobs::JobType;
use crate::unit::State;
use crate::{FakeSystemd, no_such_unit};

/// A service that fails within this time has failed to start; see [`Systemd::start_outcome`].
const START_FAILURE_WINDOW: Duration = Duration::from_millis(100);

const JOURNAL_TIMEOUT: Duration = Duration::from_secs(4);

type Result<T> = std::result::Result<T, SystemdError>;

impl FakeSystemd {
    /// Returns the manager, or an error for `operation` while it is unreachable.
    fn reach(&self, operation: &'static str) -> Result<MutexGuard<'_, Manager>> {
        let manager = self.manager();
        if manager.unreachable {
            let source = zbus::Error::Failure("systemd is unreachable".to_owned());
            return Err(SystemdError::Unreachable { operation, source });
        }
        Ok(manager)
    }

    /// Returns the manager like [`Self::reach`], and records the call.
    fn record_call(
        &self,
        operation: &'static str,
        names: &[UnitName],
    ) -> Result<MutexGuard<'_, Manager>> {
        let mut manager = self.reach(operation)?;
        let words = names.iter().map(UnitName::as_str);
        let call = Vec::from_iter([operation].into_iter().chain(words)).join(" ");
        manager.calls.push(call);
        self.dispatch_soon();
        Ok(manager)
    }

    /// Runs jobs after the reply to the present call, so that concurrent calls are queued together.
    fn dispatch_soon(&self) {
        let systemd = self.clone();
        tokio::spawn(async move { systemd.manager().dispatch() });
    }

    /// Answers a question about each unit, and leaves out those without an answer.
    fn ask<T>(
        &self,
        operation: &'static str,
        names: &[UnitName],
        mut answer: impl FnMut(&mut Manager, &UnitName) -> Option<T>,
    ) -> Result<BTreeMap<UnitName, T>> {
        let mut manager = self.reach(operation)?;
        let answer = |name: &UnitName| Some((name.clone(), answer(&mut manager, name)?));
        Ok(names.iter().filter_map(answer).collect())
    }
}

impl Manager {
    /// Collects garbage if this unit is dead after an earlier start.
    ///
    /// A real operation consists of several D-Bus calls, between which systemd may unload the unit.
    /// It then forgets the unit's last run, and reads the unit's file again.
    fn forget_if_unused(&mut self, name: &UnitName) {
        if self
            .units
            .get(name)
            .is_some_and(|unit| unit.state == State::Dead && unit.attempt.is_some())
        {
            self.collect_garbage();
        }
    }

    fn add_reference(&mut self, name: &UnitName) {
        self.unit(name).is_referenced = self.look_up(name) == LoadState::Loaded;
    }
}

#[async_trait]
impl Systemd for FakeSystemd {
    async fn status(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Status>> {
        self.ask("status", names, |manager, name| Some(manager.status(name)))
    }

    async fn start(&self, name: &UnitName) -> Result<Job> {
        let mut manager = self.record_call("start", std::slice::from_ref(name))?;
        manager.look_up(name);
        if let Some(unit) = manager.triggered_unit(name)
            && manager.look_up(&unit) == LoadState::NotFound
        {
            let (unit, missing) = (name.to_string(), unit.to_string());
            return Err(SystemdError::TriggeredUnitMissing { unit, missing });
        }
        manager.reset_failed(name);
        manager.forget_if_unused(name);
        manager.add_reference(name);
        manager.enqueue(name, JobType::Start)?;
        Ok(manager.jobs.subscribe(name))
    }

    async fn start_outcome(&self, name: &UnitName, job: Job) -> JobResult {
        let result = job.result().await;
        if result != JobResult::Done || name.unit_type() != UnitType::Service {
            return result;
        }
        tokio::time::sleep(START_FAILURE_WINDOW).await;
        let manager = self.reach("status").ok();
        match manager.as_ref().and_then(|manager| manager.units.get(name)) {
            Some(unit) if unit.failure.is_some() => JobResult::Failed("exit-code".to_owned()),
            Some(unit) if unit.restarts > 0 => JobResult::Failed("restarted at once".to_owned()),
            _ => result,
        }
    }

    async fn restarts(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, u32>> {
        self.ask("restarts", names, |manager, name| {
            Some(manager.units.get(name)?.restarts).filter(|restarts| *restarts > 0)
        })
    }

    async fn queued_job(&self, name: &UnitName) -> Result<Option<Job>> {
        let jobs = &mut self.reach("queued-job")?.jobs;
        Ok(jobs.has(name).then(|| jobs.subscribe(name)))
    }

    async fn logged_start(
        &self,
        name: &UnitName,
        since: SystemTime,
    ) -> std::result::Result<Option<JobResult>, JournalBusy> {
        if self.manager().is_journal_busy {
            tokio::time::sleep(JOURNAL_TIMEOUT).await;
            return Err(JournalBusy);
        }
        let logged = self.manager().logged_starts.get(name).cloned();
        Ok(logged.and_then(|(time, result)| (time >= since).then_some(result)))
    }

    async fn endings(
        &self,
        units: &BTreeMap<UnitName, SystemTime>,
    ) -> Result<BTreeMap<UnitName, RunEnd>> {
        let names = Vec::from_iter(units.keys().cloned());
        let endings = self.ask("endings", &names, |manager, name| {
            manager.take_ending(name, units[name])
        })?;
        self.manager().collect_garbage();
        Ok(endings)
    }

    async fn failed_stop_cause(&self, name: &UnitName) -> Option<UnitName> {
        self.manager().failed_stop_cause(name)
    }

    async fn logged_run(&self, name: &UnitName, period: std::ops::Range<u64>) -> Option<Run> {
        let run = self.manager().logged_runs.get(name).cloned();
        run.filter(|run| run.started == period.start)
    }

    async fn remember(&self, names: &[UnitName]) {
        if let Ok(mut manager) = self.reach("remember") {
            names.iter().for_each(|name| manager.add_reference(name));
            manager.collect_garbage();
        }
    }

    async fn state_times(
        &self,
        units: &BTreeMap<UnitName, Status>,
    ) -> Result<BTreeMap<UnitName, SystemTime>> {
        let names = Vec::from_iter(units.keys().cloned());
        self.ask("state-times", &names, |manager, name| {
            SystemTime::now().checked_sub(manager.units.get(name)?.since?.elapsed())
        })
    }

    async fn latest_runs(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Run>> {
        self.ask("latest-runs", names, |manager, name| {
            manager.latest_run(name)
        })
    }

    async fn stop(&self, name: &UnitName) -> Result<Job> {
        let mut manager = self.record_call("stop", std::slice::from_ref(name))?;
        manager.unit(name).is_referenced = false;
        manager.forget_if_unused(name);
        if manager.look_up(name) != LoadState::Loaded && manager.state(name) == State::Dead {
            return Ok(Job::ended(JobResult::Done));
        }
        manager.enqueue(name, JobType::Stop)?;
        Ok(manager.jobs.subscribe(name))
    }

    async fn try_restart(&self, name: &UnitName) -> Result<()> {
        let mut manager = self.record_call("try-restart", std::slice::from_ref(name))?;
        manager.reset_failed(name);
        manager.forget_if_unused(name);
        manager.check_loaded(name)?;
        if manager.state(name).is_active_or_activating() {
            manager.enqueue(name, JobType::Restart)?;
        }
        Ok(())
    }

    async fn reload_unit(&self, name: &UnitName) -> Result<Job> {
        let mut manager = self.record_call("reload-unit", std::slice::from_ref(name))?;
        manager.check_loaded(name)?;
        let Some(command) = manager.unit(name).loaded.definition.service.reload else {
            return Err(SystemdError::Refused {
                name: "org.freedesktop.systemd1.JobTypeNotApplicable".to_owned(),
                message: format!("Job type reload is not applicable for unit {name}."),
            });
        };
        Ok(Job::ended(match manager.state(name).is_active() {
            true if command.succeeds => JobResult::Done,
            true => JobResult::Failed("failed".to_owned()),
            false => JobResult::Failed("invalid".to_owned()),
        }))
    }

    async fn reset_failed(&self, name: &UnitName) -> Result<()> {
        let mut manager = self.reach("reset-failed")?;
        manager.unit(name).is_referenced = false;
        manager.reset_failed(name);
        manager.changes.push(name.clone());
        manager.dispatch();
        Ok(())
    }

    async fn reload(&self) -> Result<()> {
        let mut manager = self.record_call("reload", &[])?;
        manager.reload();
        manager.collect_garbage();
        Ok(())
    }

    async fn need_reload(&self, names: &[UnitName]) -> Result<BTreeSet<UnitName>> {
        let changed = self.ask("need-reload", names, |manager, name| {
            let loaded = &manager.units.get(name)?.loaded;
            manager.disk.has_changed(name, loaded).then_some(())
        });
        Ok(changed?.into_keys().collect())
    }

    async fn in_memory(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Status>> {
        self.ask("in-memory", names, |manager, name| {
            let load = manager.units.get(name)?.loaded.state;
            Some(manager.status_with(name, load))
        })
    }

    async fn instances(&self, template: &UnitName) -> Result<BTreeMap<UnitName, Status>> {
        let mut names = Vec::from_iter(self.reach("instances")?.units.keys().cloned());
        names.retain(|name| name.template().as_ref() == Some(template));
        self.status(&names).await
    }

    async fn enable(&self, names: &[UnitName]) -> Result<Vec<PathBuf>> {
        let disk = &mut self.record_call("enable", names)?.disk;
        let mut created = Vec::new();
        for name in names {
            let loaded = disk.load(name);
            if loaded.state == LoadState::NotFound {
                return Err(no_such_unit(name));
            }
            created.extend(loaded.definition.links.iter().cloned());
        }
        created.retain(|link| disk.links.insert(link.clone()));
        Ok(created)
    }

    async fn disable(&self, names: &[UnitName]) -> Result<()> {
        self.record_call("disable", names)?.disk.remove_links(names);
        Ok(())
    }

    async fn link(&self, files: &[PathBuf]) -> Result<()> {
        let disk = &mut self.reach("link")?.disk;
        disk.linked_files.extend_from_slice(files);
        Ok(())
    }

    fn uptime(&self) -> Duration {
        self.manager().uptime()
    }

    async fn unit_path(&self) -> Result<Vec<PathBuf>> {
        Ok(self.reach("unit-path")?.disk.unit_path.to_vec())
    }

    fn changes(&self) -> Arc<ChangeQueue> {
        Arc::clone(&self.manager().changes)
    }
}
