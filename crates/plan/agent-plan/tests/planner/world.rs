//! A planner in a small world: a disk, a systemd without dependencies, and other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use agent_plan::{
    Action, Answer, Basis, Failure, FileChange, FileState, Found, Hold, Intents, Machine, Note,
    Observation, Outcome, Phase, Plan, Question, Reading, StartResult, Time, UnitEvent, Version,
};
use model::{Ending, Status};
use unitfile::{Hash, UnitFile, UnitName};

#[derive(Default)]
pub(crate) struct World {
    pub(crate) machine: Machine,
    pub(crate) intents: Intents,
    pub(crate) now: Duration,
    /// The unit files in the cluster's records.
    pub(crate) files: BTreeMap<Hash, Arc<UnitFile>>,
    pub(crate) disk: BTreeMap<UnitName, Found>,
    /// The active state of each unit that is not inactive.
    pub(crate) active: BTreeMap<UnitName, String>,
    /// When each unit last got a new state, or was restarted.
    pub(crate) active_since: BTreeMap<UnitName, Duration>,
    /// The version that each active unit was started with.
    pub(crate) running: BTreeMap<UnitName, Hash>,
    pub(crate) claims: BTreeMap<UnitName, Hold>,
    pub(crate) answers: BTreeMap<(UnitName, Question), Answer>,
    /// The actions that fail, by their [`verb`].
    pub(crate) failures: BTreeMap<(UnitName, String), Failure>,
    /// Units whose stop, fetch, reload or release lasts until they are taken from here.
    pub(crate) slow: BTreeSet<UnitName>,
    /// Actions that were planned and have not ended.
    pub(crate) pending: Vec<(UnitName, Action)>,
}

pub(crate) fn unit(name: &str) -> UnitName {
    UnitName::parse(name).unwrap()
}

pub(crate) fn verb(action: &Action) -> &'static str {
    match action {
        Action::Prepare(_) => "prepare",
        Action::Fetch(_) => "fetch",
        Action::Ask(_) => "ask",
        Action::Stop { .. } => "stop",
        Action::RemoveFile { .. } => "remove",
        Action::WriteFile(_) => "write",
        Action::KeepRunning { .. } => "keep-running",
        Action::ReloadUnit => "reload-unit",
        Action::CheckFile => "check",
        Action::Claim(..) => "claim",
        Action::Reload => "reload",
        Action::Restart => "restart",
        Action::RemoveStamp => "remove-stamp",
        Action::Resume(..) => "resume",
        Action::Start => "start",
        Action::RestartUnhealthy => "restart-unhealthy",
        Action::ExplainCrash(_) => "explain",
        Action::Acquire(..) => "acquire",
        Action::Release => "release",
        Action::Note(_) => "note",
    }
}

impl World {
    pub(crate) fn new() -> World {
        let mut world = World::default();
        world.intents.basis = Basis::Confirmed;
        world
    }

    /// Stores a unit file in the records.
    pub(crate) fn store(&mut self, name: &UnitName, text: &str) -> Arc<Version> {
        let file = Arc::new(UnitFile::parse(text.as_bytes()).unwrap());
        self.files.insert(file.hash(), file.clone());
        Version::new(name, file.hash(), file)
    }

    pub(crate) fn observe(&mut self, observation: Observation) {
        self.machine.observe(observation, self.time());
    }

    pub(crate) fn tell(&mut self, name: &UnitName, event: UnitEvent) {
        self.observe(Observation::Unit(name.clone(), event));
    }

    fn time(&self) -> Time {
        let (monotonic, unix) = (self.now, self.now);
        Time { monotonic, unix }
    }

    /// Replaces the planner, and drops the actions in progress.
    pub(crate) fn restart_agent(&mut self) {
        (self.machine, self.pending) = (Machine::default(), Vec::new());
        self.doubt_claims();
        for (name, found) in self.disk.clone() {
            self.observe(Observation::Found(name.clone(), found));
            self.read(&name, None);
        }
    }

    /// Lets the claims count as unconfirmed, as after the machine has joined again.
    pub(crate) fn doubt_claims(&mut self) {
        self.claims.values_mut().for_each(|it| it.confirmed = None);
    }

    fn status(&self, name: &UnitName) -> Status {
        let state = self.active.get(name).map_or("inactive", String::as_str);
        let (active, sub) = state.split_once('/').unwrap_or((state, ""));
        Status {
            load: "loaded".to_owned(),
            active: active.to_owned(),
            sub: sub.to_owned(),
            starting: false,
            stopping: false,
        }
    }

    pub(crate) fn set_state(&mut self, name: &UnitName, state: &str) {
        self.active.insert(name.clone(), state.to_owned());
        self.active_since.insert(name.clone(), self.now);
        let version = self.disk.get(name).and_then(|found| found.file.version());
        match version.filter(|_| self.status(name).is_up()) {
            Some(version) => drop(self.running.entry(name.clone()).or_insert(version.hash)),
            None => drop(self.running.remove(name)),
        }
    }

    /// Reports the status of a unit, as the agent does after a signal.
    pub(crate) fn read(&mut self, name: &UnitName, ending: Option<Ending>) {
        if let Some(found) = self.disk.get_mut(name) {
            found.ending = ending.clone().or(found.ending.take());
            let mut reading = Reading::from(self.status(name));
            reading.ending = ending;
            reading.since = self.active_since.get(name).copied();
            self.tell(name, UnitEvent::Read(reading));
        }
        for dependency in self.machine.awaited_dependencies() {
            let status = self.status(&dependency);
            self.observe(Observation::Dependency(dependency, status));
        }
    }

    /// Reports a result of the check that the machine runs for a unit.
    pub(crate) fn check(&mut self, name: &UnitName, result: Result<(), String>) {
        let run = self.check_of(name).run;
        self.tell(name, UnitEvent::Checked { run, result });
    }

    pub(crate) fn check_of(&self, name: &UnitName) -> agent_plan::Check<'_> {
        let is_of_unit = |check: &agent_plan::Check<'_>| check.version.spec.names.record == *name;
        self.machine.checks().find(is_of_unit).unwrap()
    }

    /// Makes a plan, and begins its actions.
    pub(crate) fn plan(&mut self) -> Plan {
        self.observe(Observation::Claims(self.claims.clone()));
        let plan = self.machine.plan(&self.intents, self.time());
        for (name, action) in &plan.actions {
            let found = self.disk.get_mut(name);
            match (action, found) {
                (Action::Note(note), Some(found)) => match note {
                    Note::Launched => found.phase = Phase::Launched,
                    Note::NotLaunched => (found.phase, found.ending) = (Phase::Loaded, None),
                    Note::StartRequest(request) => found.start_request = Some(*request),
                    Note::Order(serial) => found.order = Some(*serial),
                    Note::UpToDate => found.is_outdated = false,
                    Note::Health => found.health = self.machine.report(name).unwrap().health,
                },
                (Action::Note(_), None) => {}
                (Action::Stop { .. }, Some(found)) if found.phase.is_launched() => {
                    let (launched, still_active) = (true, false);
                    found.phase = Phase::Stopping {
                        launched,
                        still_active,
                    };
                    self.pending.push((name.clone(), action.clone()));
                }
                _ => self.pending.push((name.clone(), action.clone())),
            }
        }
        plan
    }

    /// Carries out the pending actions, apart from slow ones. Returns whether there were any.
    pub(crate) fn finish(&mut self) -> bool {
        let is_slow = |(name, action): &(UnitName, Action)| {
            matches!(verb(action), "stop" | "fetch" | "reload-unit" | "release")
                && self.slow.contains(name)
        };
        let (slow, due): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(is_slow);
        self.pending = slow;
        let mut batch: BTreeMap<UnitName, (FileChange, Outcome)> = BTreeMap::new();
        for (name, action) in &due {
            let failure = self.failures.get(&(name.clone(), verb(action).to_owned()));
            let result = failure.cloned().map_or(Ok(()), Err);
            match action {
                Action::Prepare(hash) => {
                    let file = result.map(|()| self.files[hash].clone());
                    self.tell(name, UnitEvent::Prepared(file));
                }
                Action::Fetch(version) => self.tell(name, UnitEvent::Fetched(version.hash, result)),
                Action::Ask(question) => self.answer(name, *question),
                Action::Stop { .. } => self.stop(name, result),
                Action::Start => self.start(name, result),
                Action::ReloadUnit => {
                    self.tell(
                        name,
                        UnitEvent::ReloadEnded(result.map_err(|it| it.problem)),
                    );
                }
                Action::RestartUnhealthy => {
                    self.active_since.insert(name.clone(), self.now);
                    self.tell(name, UnitEvent::RestartQueued);
                    self.read(name, None);
                }
                Action::Acquire(claim, _) => {
                    match &result {
                        Ok(()) => self.hold(claim),
                        Err(failure) if failure.wait().is_some() => drop(self.claims.remove(name)),
                        Err(_) => {}
                    }
                    self.observe(Observation::Acquired(name.clone(), result));
                }
                Action::Release => {
                    self.claims.remove(name);
                    self.observe(Observation::Released(name.clone()));
                }
                Action::ExplainCrash(_) => {
                    self.tell(name, UnitEvent::CrashExplained("crashed".into()))
                }
                _ => {
                    let (change, outcome) = batch.entry(name.clone()).or_default();
                    match result {
                        _ if *outcome != Outcome::Done => {}
                        Ok(()) => self.change(name, action, change),
                        Err(failure) => *outcome = Outcome::Failed(failure),
                    }
                }
            }
        }
        for (name, (change, outcome)) in batch {
            self.tell(&name, UnitEvent::Changed(change, outcome));
            self.read(&name, None);
        }
        !due.is_empty()
    }

    fn hold(&mut self, claim: &agent_plan::Claim) {
        self.claims.entry(claim.name.clone()).or_default().confirmed = Some(claim.clone());
    }

    fn answer(&mut self, name: &UnitName, question: Question) {
        let known = self.answers.get(&(name.clone(), question)).cloned();
        let answer = known.unwrap_or(match question {
            Question::OtherCopy => Answer::OtherCopy(None),
            Question::Handover => Answer::Handover(model::handover::HandoverState::Complete),
            Question::Fetch => Answer::AwaitsFetch(false),
            Question::Desired => Answer::Desired(model::DesiredState::Launched),
            Question::ForeignServer(_) => Answer::ForeignServer(false),
            Question::Listing => Answer::Listed(false),
            Question::OutOfService => Answer::OutOfService(false),
            Question::ReadySince => Answer::ReadySince(None),
            Question::Peers => Answer::Peers(model::health_peers::Peers::default()),
        });
        self.observe(Observation::Answered(name.clone(), question, answer));
    }

    fn stop(&mut self, name: &UnitName, result: Result<(), Failure>) {
        if result.is_ok() {
            self.set_state(name, "inactive");
            let found = self.disk.get_mut(name).unwrap();
            (found.phase, found.ending) = (Phase::Loaded, None);
        }
        self.tell(name, UnitEvent::Stopped(result.map(|()| self.status(name))));
        self.read(name, None);
    }

    fn start(&mut self, name: &UnitName, result: Result<(), Failure>) {
        let is_queued = result.is_ok();
        self.tell(name, UnitEvent::StartQueued(result));
        if is_queued {
            let found = self.disk.get_mut(name).unwrap();
            (found.phase, found.ending) = (Phase::Launched, None);
            let is_job = found.file.version().unwrap().spec.kind.is_job();
            self.set_state(name, if is_job { "activating" } else { "active" });
            self.tell(name, UnitEvent::StartEnded(StartResult::Succeeded));
            self.read(name, None);
        }
    }

    fn change(&mut self, name: &UnitName, action: &Action, change: &mut FileChange) {
        match action {
            Action::RemoveFile { .. } => {
                self.disk.remove(name);
                *change = FileChange::Removed;
            }
            Action::WriteFile(version) => {
                let found = self.disk.entry(name.clone()).or_default();
                (found.file, found.phase) = (FileState::Present(version.clone()), Phase::Loaded);
                found.start_request.get_or_insert(0);
                found.order.get_or_insert(0);
                let install_problem = None;
                *change = FileChange::Written { install_problem };
            }
            Action::KeepRunning { must_reload } => {
                let found = self.disk.get_mut(name).unwrap();
                if self.machine.is_launched(name) {
                    found.phase = Phase::Launched;
                }
                found.is_outdated = *must_reload;
            }
            Action::Claim(claim, _) => self.hold(claim),
            Action::Restart if self.running.remove(name).is_some() => {
                self.set_state(name, "active")
            }
            Action::Restart if self.active.get(name).is_some_and(|it| it == "failed") => {
                self.set_state(name, "inactive")
            }
            _ => {}
        }
    }
}
