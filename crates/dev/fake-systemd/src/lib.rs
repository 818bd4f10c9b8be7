//! An in-memory systemd for tests. It loads real unit files and drop-ins, and simulates their
//! commands instead of running them.
//!
//! It is a model of systemd 252. `tests/conformance` gives both the same generated sequences of
//! operations and compares them after each one.
//!
//! | module | |
//! |---|---|
//! | `calls` | the trait [`Systemd`](systemd::Systemd) |
//! | `disk`, `definition` | unit files, and the options that are modeled |
//! | `manager`, `unit` | the units in memory, and when systemd forgets them |
//! | `manager::dependencies`, `manager::jobs` | which jobs are queued, and in which order they run |
//! | `manager::service`, `manager::triggers` | the states of services, and of sockets, timers and paths |
//! | `manager::events` | simulated processes and timers |
//! | `manager::outcome` | endings and runs |
//!
//! Not modeled: timeouts, the times in `OnCalendar=`, `Conflicts=`, `OnFailure=`, ordering cycles, aliases, and
//! the journal apart from the results of starts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use systemd::SystemdError;
use unitfile::{UnitName, UnitType};

use self::manager::Manager;
pub use self::manager::events::Notifier;
use self::manager::events::Program;
use self::manager::jobs::{JobQueue, JobType};
pub use self::unit::{EndedInvocation, Invocation};
use self::unit::{Failure, State};

mod calls;
mod definition;
mod disk;
mod manager;
mod subscription;
mod unit;

const SIGKILL: u8 = 9;

/// An in-memory systemd for tests. Clones share their state.
#[derive(Debug, Clone)]
pub struct FakeSystemd(Arc<Mutex<Manager>>);

impl FakeSystemd {
    /// Creates the systemd of a machine that has just booted, with unit files in `directory`. It
    /// also looks into `runtime` and `package-units` beside that directory, and `%S` is `state` there.
    pub fn boot(directory: &Path) -> FakeSystemd {
        let manager = Arc::new_cyclic(|this| Mutex::new(Manager::new(directory, this.clone())));
        FakeSystemd(manager)
    }

    /// Gives the machine a clock that runs wrong: each of its seconds lasts `clock_scale` seconds.
    #[must_use]
    pub fn with_clock_scale(self, clock_scale: f64) -> FakeSystemd {
        self.manager().clock_scale = clock_scale;
        self
    }

    /// Sets a delay for each unit. It applies to processes that would otherwise end at once, such
    /// as `/bin/false` or a process after SIGTERM, and is added to `RestartSec=`.
    #[must_use]
    pub fn with_latency(self, latency: fn(&UnitName) -> Duration) -> FakeSystemd {
        self.manager().latency = latency;
        self
    }

    /// Runs `program` as the process of services with `Type=notify`, which are otherwise ready at
    /// once. The service fails when the future ends, and a stop drops the future.
    #[must_use]
    pub fn with_notify_program<F>(
        self,
        program: impl Fn(Notifier) -> F + Send + Sync + 'static,
    ) -> FakeSystemd
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let program = Program(Arc::new(move |notifier| program(notifier).boxed()));
        self.manager().notify_program = Some(program);
        self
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
        self.manager().disk.links.clone()
    }

    /// Returns the type of each queued job, such as `start`.
    pub fn jobs(&self) -> BTreeMap<UnitName, &'static str> {
        self.manager().jobs.list()
    }

    /// Returns the unit file text that an active unit was started with; none if it is not active.
    pub fn running_text(&self, name: &UnitName) -> Option<String> {
        let manager = self.dispatched();
        let (_, text) = manager.units.get(name)?.invocation.as_ref()?;
        Some(text.to_string())
    }

    /// Returns the active units and their current runs, without the guard.
    pub fn running(&self) -> BTreeMap<UnitName, Invocation> {
        let manager = self.dispatched();
        let units = manager.units.iter();
        units
            .filter(|(name, _)| name.as_str() != fence_guard::SERVICE)
            .filter_map(|(name, unit)| Some((name.clone(), unit.invocation.as_ref()?.0)))
            .collect()
    }

    /// Returns the runs that have ended since the previous call.
    pub fn take_ended(&self) -> Vec<EndedInvocation> {
        std::mem::take(&mut self.manager().ended_invocations)
    }

    /// Makes systemd unreachable, or reachable again. The results of pending jobs are lost.
    pub fn set_unreachable(&self, unreachable: bool) {
        let mut manager = self.manager();
        manager.unreachable = unreachable;
        manager.jobs.lose_callers();
        manager.changes.push_all();
    }

    /// Lets questions to the journal time out, or answers them again.
    pub fn set_journal_busy(&self, is_busy: bool) {
        self.manager().is_journal_busy = is_busy;
    }

    /// Closes the client's connection, as the end of its process does. systemd forgets the inactive
    /// units that the client has started.
    pub fn disconnect(&self) {
        let mut manager = self.manager();
        for unit in manager.units.values_mut() {
            unit.is_referenced = false;
        }
        manager.collect_garbage();
    }

    /// Kills the command that a service is running.
    pub fn crash(&self, name: &UnitName) {
        self.end_process(name, Some(Failure::Signal(SIGKILL)));
    }

    /// Lets the command that a service is running end without an error.
    pub fn finish(&self, name: &UnitName) {
        self.end_process(name, None);
    }

    /// Replaces the process of a running service at once, as if it had `Restart=` and no dependents.
    pub fn crash_and_restart(&self, name: &UnitName) {
        let mut manager = self.manager();
        if manager.state(name) == State::Running {
            manager.end_invocation(name);
            manager.begin_invocation(name);
            manager.unit(name).restarts += 1;
            manager.changes.push(name.clone());
        }
    }

    /// Sets whether connections wait at an active socket. While they do, it starts its service.
    pub fn set_connections(&self, socket: &UnitName, are_waiting: bool) {
        let mut manager = self.manager();
        if let Some(unit) = manager.units.get_mut(socket) {
            unit.has_connection = are_waiting;
        }
        if manager.state(socket) == State::Waiting {
            manager.wait_for_trigger(socket);
            manager.dispatch();
        }
    }

    /// Lets a waiting timer elapse, as at a time in its `OnCalendar=`.
    pub fn elapse(&self, timer: &UnitName) {
        let mut manager = self.manager();
        if manager.state(timer) == State::Waiting {
            manager.trigger(timer);
            manager.dispatch();
        }
    }

    /// Lets the path units notice the files that were created.
    pub fn notice_files(&self) {
        let mut manager = self.manager();
        for name in Vec::from_iter(manager.units.keys().cloned()) {
            if name.unit_type() == UnitType::Path && manager.state(&name) == State::Waiting {
                manager.wait_for_trigger(&name);
            }
        }
        manager.dispatch();
    }

    /// Begins or ends a slow reload, during which no job runs and no end of a process is noticed.
    pub fn set_reloading(&self, is_reloading: bool) {
        let mut manager = self.manager();
        manager.is_reloading = is_reloading;
        manager.dispatch();
    }

    /// Stops all units with default dependencies, as a shutdown does.
    pub fn begin_shutdown(&self) {
        let mut manager = self.manager();
        for name in Vec::from_iter(manager.units.keys().cloned()) {
            if !manager.definition(&name).outlasts_shutdown {
                // a unit without a file has nothing to stop
                let _ = manager.enqueue(&name, JobType::Stop);
            }
        }
        manager.dispatch();
    }

    /// Ends all runs and jobs, as a power failure does.
    pub fn lose_power(&self) {
        let mut manager = self.manager();
        manager.jobs = JobQueue::default();
        for name in Vec::from_iter(manager.units.keys().cloned()) {
            manager.end_invocation(&name);
            let unit = manager.unit(&name);
            unit.subscription = None;
            if !unit.state.is_down() {
                unit.state = State::Failed;
            }
        }
    }

    fn end_process(&self, name: &UnitName, failure: Option<Failure>) {
        let mut manager = self.manager();
        if name.unit_type() == UnitType::Service {
            manager.process_ended(name, failure);
            manager.dispatch();
        }
    }

    /// Returns the manager after the jobs have run that were just queued.
    fn dispatched(&self) -> MutexGuard<'_, Manager> {
        let mut manager = self.manager();
        manager.dispatch();
        manager
    }

    fn manager(&self) -> MutexGuard<'_, Manager> {
        lock(&self.0)
    }
}

fn lock(manager: &Mutex<Manager>) -> MutexGuard<'_, Manager> {
    manager.lock().unwrap_or_else(PoisonError::into_inner)
}

fn no_such_unit(name: &UnitName) -> SystemdError {
    refused("NoSuchUnit", format!("Unit {name} not found."))
}

fn refused(error: &str, message: String) -> SystemdError {
    SystemdError::Refused {
        name: format!("org.freedesktop.systemd1.{error}"),
        message,
    }
}
