//! The state of the fake systemd: the units in memory, and the loop that moves them on.

mod dependencies;
pub(crate) mod events;
mod guard_host;
pub(crate) mod jobs;
mod outcome;
mod service;
mod triggers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, SystemTime};

use systemd::{ChangeQueue, JobResult, Status};
use tokio::time::Instant;
use unitfile::UnitName;

use self::events::{Notifier, Program};
use self::jobs::JobQueue;
use crate::definition::{Definition, Dependency};
use crate::disk::{Disk, LoadState, Loaded};
use crate::unit::{EndedInvocation, Event, Invocation, RateLimit, State, Unit};

#[derive(Debug)]
pub(crate) struct Manager {
    pub(crate) this: Weak<Mutex<Manager>>,
    pub(crate) disk: Disk,
    pub(crate) units: BTreeMap<UnitName, Unit>,
    /// The dependencies of the units in memory, by the unit that they name.
    dependents: BTreeMap<UnitName, Vec<(Dependency, UnitName)>>,
    pub(crate) jobs: JobQueue,
    pub(crate) events: VecDeque<(Notifier, Event)>,
    pub(crate) changes: Arc<ChangeQueue>,
    pub(crate) notify_program: Option<Program>,
    /// The length of a second by the machine's clock.
    pub(crate) clock_scale: f64,
    /// How long the processes of a unit take for what should take no time.
    pub(crate) latency: fn(&UnitName) -> Duration,
    pub(crate) unreachable: bool,
    /// The calls that were carried out, such as `start web.service`.
    pub(crate) calls: Vec<String>,
    pub(crate) is_reloading: bool,
    pub(crate) guard_files: fence_guard::GuardFiles,
    booted_at: Instant,
    pub(crate) ended_invocations: Vec<EndedInvocation>,
    /// The end of each unit's latest start job, as the journal has it.
    pub(crate) logged_starts: BTreeMap<UnitName, (SystemTime, JobResult)>,
    /// The latest run of each unit that has ended without a failure, as the journal has it.
    pub(crate) logged_runs: BTreeMap<UnitName, model::run::Run>,
    pub(crate) is_journal_busy: bool,
    last_id: u64,
}

impl Manager {
    pub(crate) fn new(directory: &Path, this: Weak<Mutex<Manager>>) -> Manager {
        Manager {
            this,
            disk: Disk::new(directory),
            units: BTreeMap::new(),
            dependents: BTreeMap::new(),
            jobs: JobQueue::default(),
            events: VecDeque::new(),
            changes: Arc::default(),
            notify_program: None,
            clock_scale: 1.0,
            latency: |_| Duration::ZERO,
            unreachable: false,
            calls: Vec::new(),
            is_reloading: false,
            guard_files: fence_guard::GuardFiles {
                runtime_units: directory.with_file_name("runtime"),
                drop_ins: directory.to_owned(),
            },
            booted_at: Instant::now(),
            ended_invocations: Vec::new(),
            logged_starts: BTreeMap::new(),
            logged_runs: BTreeMap::new(),
            is_journal_busy: false,
            last_id: 0,
        }
    }

    /// The time since the boot, by the machine's clock.
    pub(crate) fn uptime(&self) -> Duration {
        self.booted_at.elapsed().div_f64(self.clock_scale)
    }

    /// Does everything that takes no time. As in systemd, jobs run when nothing else is left to do.
    pub(crate) fn dispatch(&mut self) {
        if self.is_reloading {
            return;
        }
        while self.stop_unsupported_units() || self.handle_event() || self.run_jobs() {}
        self.collect_garbage();
    }

    /// Returns a unit, and loads it if it is not in memory.
    pub(crate) fn unit(&mut self, name: &UnitName) -> &mut Unit {
        if !self.units.contains_key(name) {
            self.load(name);
        }
        self.units.entry(name.clone()).or_default()
    }

    /// Loads a unit that a client names. systemd looks again for a file that it has not found.
    pub(crate) fn look_up(&mut self, name: &UnitName) -> LoadState {
        let known = self.units.get(name).map(|unit| unit.loaded.state);
        if known.unwrap_or_default() == LoadState::NotFound {
            self.load(name);
        }
        self.unit(name).loaded.state
    }

    pub(crate) fn state(&self, name: &UnitName) -> State {
        self.units.get(name).map_or(State::Dead, |unit| unit.state)
    }

    pub(crate) fn definition(&mut self, name: &UnitName) -> Arc<Definition> {
        Arc::clone(&self.unit(name).loaded.definition)
    }

    /// Returns the units on which `name` has one of these kinds of dependency.
    pub(crate) fn dependencies(&self, name: &UnitName, kinds: &[Dependency]) -> Vec<UnitName> {
        let unit = self.units.get(name);
        of_kinds(unit.map(|it| &it.loaded.definition.dependencies), kinds)
    }

    /// Returns the units that have one of these kinds of dependency on `name`.
    pub(crate) fn dependents(&self, name: &UnitName, kinds: &[Dependency]) -> Vec<UnitName> {
        of_kinds(self.dependents.get(name), kinds)
    }

    pub(crate) fn status(&mut self, name: &UnitName) -> Status {
        let load = if self.units.contains_key(name) {
            self.look_up(name)
        } else {
            self.disk.load(name).state
        };
        self.status_with(name, load)
    }

    pub(crate) fn status_with(&self, name: &UnitName, load: LoadState) -> Status {
        let (active, sub) = self.state(name).names(name.unit_type());
        Status {
            load: load.as_str().to_owned(),
            active: active.to_owned(),
            sub: sub.to_owned(),
            starting: self.jobs.starts(name),
            stopping: self.jobs.stops(name) && !self.jobs.starts(name),
        }
    }

    /// Changes the state of a unit, and lets its job, its dependents and its triggers react.
    pub(crate) fn set_state(&mut self, name: &UnitName, new: State) {
        let (unit, now) = (self.unit(name), Some(Instant::now()));
        let old = std::mem::replace(&mut unit.state, new);
        if old.active_state() != new.active_state() {
            unit.since = now;
        }
        let leaves_active = old.is_active() && !new.is_active();
        let ends_while_starting = old.is_activating() && new.is_down();
        if leaves_active || ends_while_starting {
            unit.stopped_at = now;
        }
        if new.is_down() && !old.is_down() {
            unit.down_at = now;
        }
        if new.is_down() || new == State::Exited {
            unit.subscription = None;
            if let Some(attempt) = &mut unit.attempt {
                attempt.ended.get_or_insert_with(SystemTime::now);
            }
        }
        if new == State::Dead
            && !old.is_down()
            && let Some(run) = self.latest_run(name)
        {
            self.logged_runs.insert(name.clone(), run);
        }
        if new.is_down() {
            self.end_invocation(name);
        }
        self.changes.push(name.clone());
        if !self.advance_job(name, new) {
            self.propagate_unexpected_change(name, old, new);
        }
        self.notify_triggers(name);
    }

    pub(crate) fn begin_invocation(&mut self, name: &UnitName) {
        let invocation = Invocation {
            id: self.next_id(),
            started_at: Some(Instant::now()),
        };
        let unit = self.unit(name);
        unit.invocation = Some((invocation, Arc::clone(&unit.loaded.text)));
    }

    pub(crate) fn end_invocation(&mut self, name: &UnitName) {
        static ENDS: AtomicU64 = AtomicU64::new(0);
        if let Some((invocation, _)) = self.unit(name).invocation.take() {
            self.ended_invocations.push(EndedInvocation {
                unit: name.clone(),
                invocation,
                ended_at: Instant::now(),
                rank: ENDS.fetch_add(1, Ordering::Relaxed),
            });
        }
    }

    /// `ResetFailedUnit`
    pub(crate) fn reset_failed(&mut self, name: &UnitName) {
        let Some(unit) = self.units.get_mut(name) else {
            return;
        };
        (unit.failure, unit.restarts, unit.starts) = (None, 0, RateLimit::default());
        if unit.state == State::Failed {
            self.set_state(name, State::Dead);
        }
    }

    pub(crate) fn reload(&mut self) {
        for name in Vec::from_iter(self.units.keys().cloned()) {
            self.load(&name);
            self.jobs.wake(&name);
            if self.state(&name) == State::AutoRestart {
                self.schedule_restart(&name);
            }
        }
        self.changes.push_all();
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Reads the files of a unit, and loads the units that they name.
    fn load(&mut self, name: &UnitName) {
        let loaded = self.disk.load(name);
        self.replace_files(name, loaded);
        for (_, other) in &self.definition(name).dependencies {
            self.unit(other);
        }
    }

    fn replace_files(&mut self, name: &UnitName, loaded: Loaded) {
        let unit = self.units.entry(name.clone()).or_default();
        let previous = std::mem::replace(&mut unit.loaded, loaded);
        for (_, other) in &previous.definition.dependencies {
            if let Some(dependents) = self.dependents.get_mut(other) {
                dependents.retain(|(_, dependent)| dependent != name);
            }
        }
        for (kind, other) in &unit.loaded.definition.dependencies {
            let dependents = self.dependents.entry(other.clone()).or_default();
            dependents.push((*kind, name.clone()));
        }
    }

    /// Forgets the units that are inactive, and that no other unit in memory names.
    pub(crate) fn collect_garbage(&mut self) {
        let is_idle = |(name, unit): &(&UnitName, &Unit)| {
            let is_forgotten = unit.state == State::Failed && unit.loaded.definition.forget_failure;
            (unit.state == State::Dead || is_forgotten)
                && !unit.is_referenced
                && !self.jobs.has(name)
        };
        let idle = self.units.iter().filter(is_idle);
        let mut unused: BTreeSet<UnitName> = idle.map(|(name, _)| name.clone()).collect();
        while let Some(named) = unused.iter().find(|name| {
            let mut dependents = self.dependents.get(*name).into_iter().flatten();
            dependents.any(|(_, dependent)| !unused.contains(dependent))
        }) {
            unused.remove(&named.clone());
        }
        for name in unused {
            self.replace_files(&name, Loaded::default());
            self.units.remove(&name);
        }
    }
}

fn of_kinds(all: Option<&Vec<(Dependency, UnitName)>>, kinds: &[Dependency]) -> Vec<UnitName> {
    let all = all.into_iter().flatten();
    let selected = all.filter(|(kind, _)| kinds.contains(kind));
    selected.map(|(_, name)| name.clone()).collect()
}
