//! An in-memory systemd for tests. It loads real unit files from a directory and simulates their
//! commands instead of running them.
//!
//! It follows systemd's rules for units in memory: a unit that is active, or that an active unit
//! refers to, keeps its loaded file until a daemon-reload. All others are read from disk at their
//! next start.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use fleet::Ending;
use tokio::time::Instant;
use unitfile::UnitName;

use self::manager::{Manager, Stop, Transition};
pub use self::unit::{EndedInvocation, Invocation};
use super::{ChangeQueue, Job, JobResult, Status, Systemd, SystemdError};

mod behavior;
mod manager;
mod unit;
mod unit_file;

/// A service that fails within this time has failed to start; see [`Systemd::start_outcome`].
const START_FAILURE_WINDOW: Duration = Duration::from_millis(100);

/// The directory with the units of the machine's packages, beside that of the administrator.
fn package_units(directory: &Path) -> PathBuf {
    directory.with_file_name("package-units")
}

type Result<T> = std::result::Result<T, SystemdError>;

/// An in-memory systemd for tests. Clones share their state.
#[derive(Debug, Clone)]
pub struct FakeSystemd {
    manager: Arc<Mutex<Manager>>,
    changes: Arc<ChangeQueue>,
    clock_scale: f64,
}

impl FakeSystemd {
    /// Creates the systemd of a machine that has just booted, with unit files in `directory`.
    pub fn boot(directory: &Path) -> FakeSystemd {
        FakeSystemd {
            manager: Arc::new(Mutex::new(Manager::new(directory))),
            changes: Arc::default(),
            clock_scale: 1.0,
        }
    }

    /// Gives the machine a clock that runs wrong: each of its seconds lasts `clock_scale` seconds.
    #[must_use]
    pub fn with_clock_scale(self, clock_scale: f64) -> FakeSystemd {
        FakeSystemd {
            clock_scale,
            ..self
        }
    }

    /// Returns the calls that have changed something, such as `start web.service` or `reload`, in
    /// order.
    pub fn calls(&self) -> Vec<String> {
        self.manager().calls.clone()
    }

    /// Clears the list of calls.
    pub fn clear_calls(&self) {
        self.manager().calls.clear();
    }

    /// Returns the links of `[Install]` sections, such as `multi-user.target.wants/web.service`.
    pub fn links(&self) -> BTreeSet<PathBuf> {
        self.manager().links.clone()
    }

    /// Returns the unit file text that an active unit was started with; none if it is not active.
    pub fn running_text(&self, name: &UnitName) -> Option<String> {
        self.manager().running_text(name)
    }

    /// Returns the active units and their current runs.
    pub fn running(&self) -> BTreeMap<UnitName, Invocation> {
        self.manager().running()
    }

    /// Makes systemd unreachable, or reachable again. Pending jobs are lost.
    pub fn set_unreachable(&self, unreachable: bool) {
        let mut manager = self.manager();
        manager.unreachable = unreachable;
        manager.lose_jobs();
        drop(manager);
        self.changes.push_all();
    }

    /// Lets the process of an active unit fail.
    pub fn crash(&self, name: &UnitName) {
        self.manager().crash(name);
        self.changes.push(name.clone());
    }

    /// Lets the process of an active unit fail, and restarts it as `Restart=` does.
    pub fn crash_and_restart(&self, name: &UnitName) {
        self.manager().restart(name);
        self.changes.push(name.clone());
    }

    /// Ends all runs, as a power failure does.
    pub fn lose_power(&self) {
        self.manager().crash_all();
    }

    /// Returns the runs that have ended since the previous call.
    pub fn take_ended(&self) -> Vec<EndedInvocation> {
        std::mem::take(&mut self.manager().ended_invocations)
    }

    fn manager(&self) -> MutexGuard<'_, Manager> {
        self.manager.lock().unwrap_or_else(PoisonError::into_inner)
    }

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
        let mut call = operation.to_owned();
        for name in names {
            call = format!("{call} {name}");
        }
        manager.calls.push(call);
        Ok(manager)
    }

    /// Reports a start or stop that has begun, and ends it when its time has passed.
    fn run(&self, transition: Transition) {
        let Transition { unit, id, duration } = transition;
        self.changes.push(unit.clone());
        let Some(duration) = duration else { return };
        let scaled = duration.mul_f64(self.clock_scale);
        let systemd = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(scaled).await;
            let next = systemd.manager().finish_transition(&unit, id);
            let others = std::mem::take(&mut systemd.manager().changed);
            others.into_iter().for_each(|it| systemd.changes.push(it));
            systemd.changes.push(unit);
            next.into_iter().for_each(|next| systemd.run(next));
        });
    }

    /// Stops the fenced units, unless the lease was renewed after it was to end at `expires_at`.
    fn expire_lease(&self, expires_at: Instant) {
        let mut manager = self.manager();
        if manager.lease_expires_at != Some(expires_at) {
            return;
        }
        manager.lease_expires_at = None;
        for name in manager.running_fenced_units() {
            let (sender, _job) = Job::new();
            if let Stop::Started(transitions) = manager.stop(&name, sender) {
                transitions.into_iter().for_each(|it| self.run(it));
            }
        }
    }
}

impl Systemd for FakeSystemd {
    async fn status(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Status>> {
        let manager = self.reach("status")?;
        let status = |name: &UnitName| (name.clone(), manager.status(name));
        Ok(names.iter().map(status).collect())
    }

    async fn start(&self, name: &UnitName) -> Result<Job> {
        let (sender, job) = Job::new();
        let transitions = self
            .record_call("start", std::slice::from_ref(name))?
            .start(name, sender)?;
        transitions
            .into_iter()
            .for_each(|transition| self.run(transition));
        Ok(job)
    }

    async fn start_outcome(&self, name: &UnitName, job: Job) -> JobResult {
        let result = job.result().await;
        if result != JobResult::Done || name.suffix() != "service" {
            return result;
        }
        tokio::time::sleep(START_FAILURE_WINDOW).await;
        match self.reach("status") {
            Ok(manager) if manager.status(name).active == "failed" => {
                JobResult::Failed("exit-code".to_owned())
            }
            _ => result,
        }
    }

    async fn restarts(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, u32>> {
        let manager = self.reach("restarts")?;
        let restarts = names.iter().map(|name| (name, manager.restarts(name)));
        let restarted = restarts.filter(|(_, restarts)| *restarts > 0);
        Ok(restarted
            .map(|(name, restarts)| (name.clone(), restarts))
            .collect())
    }

    async fn endings(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Ending>> {
        let manager = self.reach("endings")?;
        let ending = |name: &UnitName| Some((name.clone(), manager.ending(name)?));
        Ok(names.iter().filter_map(ending).collect())
    }

    async fn state_times(
        &self,
        units: &BTreeMap<UnitName, Status>,
    ) -> Result<BTreeMap<UnitName, SystemTime>> {
        let manager = self.reach("state-times")?;
        let started_at = |name: &UnitName| Some((name.clone(), manager.started_at(name)?));
        Ok(units.keys().filter_map(started_at).collect())
    }

    async fn stop(&self, name: &UnitName) -> Result<Job> {
        let (sender, job) = Job::new();
        let stop = self
            .record_call("stop", std::slice::from_ref(name))?
            .stop(name, sender);
        match stop {
            Stop::NotActive => return Ok(Job::ended(JobResult::Done)),
            Stop::Merged => {}
            Stop::Started(transitions) => transitions.into_iter().for_each(|it| self.run(it)),
        }
        Ok(job)
    }

    async fn try_restart(&self, name: &UnitName) -> Result<()> {
        if self.reach("try-restart")?.status(name).is_up() {
            self.stop(name).await?.result().await;
            self.start(name).await?;
        }
        Ok(())
    }

    async fn reset_failed(&self, name: &UnitName) -> Result<()> {
        self.reach("reset-failed")?.reset_failed(name);
        self.changes.push(name.clone());
        Ok(())
    }

    async fn reload(&self) -> Result<()> {
        self.record_call("reload", &[])?.reload();
        self.changes.push_all();
        Ok(())
    }

    async fn need_reload(&self, names: &[UnitName]) -> Result<BTreeSet<UnitName>> {
        let manager = self.reach("need-reload")?;
        let changed = names.iter().filter(|name| manager.needs_reload(name));
        Ok(changed.cloned().collect())
    }

    async fn in_memory(&self, names: &[UnitName]) -> Result<BTreeSet<UnitName>> {
        let manager = self.reach("in-memory")?;
        let in_memory = names.iter().filter(|name| manager.is_in_memory(name));
        Ok(in_memory.cloned().collect())
    }

    async fn instances(&self, template: &UnitName) -> Result<BTreeMap<UnitName, Status>> {
        Ok(self.reach("instances")?.instances(template))
    }

    async fn enable(&self, names: &[UnitName]) -> Result<Vec<PathBuf>> {
        self.record_call("enable", names)?.enable(names)
    }

    async fn disable(&self, names: &[UnitName]) -> Result<()> {
        self.record_call("disable", names)?.disable(names);
        Ok(())
    }

    async fn link(&self, files: &[PathBuf]) -> Result<()> {
        self.reach("link")?.linked_files.extend_from_slice(files);
        Ok(())
    }

    async fn arm_lease_timer(&self, until: Instant) -> Result<bool> {
        let previous = self
            .reach("arm-lease-timer")?
            .lease_expires_at
            .replace(until);
        let time_left = until.saturating_duration_since(Instant::now());
        let scaled = time_left.mul_f64(self.clock_scale);
        if scaled.is_zero() {
            self.expire_lease(until);
            return Ok(previous.is_none());
        }
        let systemd = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(scaled).await;
            systemd.expire_lease(until);
        });
        Ok(previous.is_none())
    }

    async fn unit_path(&self) -> Result<Vec<PathBuf>> {
        let directory = self.reach("unit-path")?.directory.clone();
        Ok(vec![directory.clone(), package_units(&directory)])
    }

    fn changes(&self) -> Arc<ChangeQueue> {
        Arc::clone(&self.changes)
    }
}
