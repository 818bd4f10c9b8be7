//! What the machines report about units, and for how long. All planners of this crate judge by it.
//!
//! A *target* is a unit, or a global unit on one machine. A rollout gives each target a version, or
//! an *order*: a request to restart or reload it once.

pub(crate) mod condition;
mod health;

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diagnosis::Backends;
use disruption_budget::{Cause, DisruptionBudget, Timers, Turns};
use model::deployment::Failure;
use model::domain::Domain;
use model::rollout::{TargetId, TargetUpdate};
use model::{Cluster, DesiredState, Kind, MachineId, Unit, UnitState, is_skipped, pending_reason};
use unitfile::{Hash, UnitName};

use condition::Condition;
use scheduler::{Explainer, PlanContext};

/// How long a unit may be pending until it fails its deployment.
const PENDING_LIMIT: Duration = Duration::from_secs(5);

/// How long a backup or a restore waits until its volume has a holder again.
const HOLDER_LIMIT: Duration = Duration::from_secs(30);

/// How long units have been in their present condition. A new leader starts counting again.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    waits: Timers<(UnitName, Wait)>,
    attempts: Attempts,
    turns: Turns,
    /// The version that served a domain when a deployment stopped its unit.
    served_before: BTreeMap<Domain, Hash>,
}

/// Two timers for each attempt. The key with a condition measures the time in that condition. The key
/// with `None` measures how long a machine has been working on the attempt.
type Attempts = Timers<(Attempt, Option<Condition>)>;

/// Timers that keep their time although no plan asks for them.
#[derive(Debug)]
pub(crate) struct Suspended(Timers<(UnitName, Wait)>, Attempts);

impl Suspended {
    /// When the first of them reaches its limit.
    pub(crate) fn next_limit(&self) -> Option<Duration> {
        self.0
            .next_limit()
            .into_iter()
            .chain(self.1.next_limit())
            .min()
    }
}

/// A target with its version, and the serial number of its order.
type Attempt = (TargetId, Hash, Option<u64>);

/// What the planner waits for, up to a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    Machine,
    EndOfJob,
    Budget,
    Holder,
}

/// The result of a version or an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is not known yet.
    Unsettled,
    Healthy,
    Failed(Failure),
    /// No machine can run the unit, which says little about the version.
    Pending(Failure),
}

/// Looks at units during one plan.
pub(crate) struct Observer<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) context: &'c PlanContext,
    memory: &'c mut Memory,
    explainer: OnceCell<Explainer>,
    backends: OnceCell<Backends>,
    /// How often either of those two was needed.
    wide_looks: Cell<usize>,
}

impl<'c> Observer<'c> {
    pub(crate) fn new(
        cluster: &'c Cluster,
        context: &'c PlanContext,
        memory: &'c mut Memory,
    ) -> Self {
        memory.waits.begin_plan(context.now);
        memory.attempts.begin_plan(context.now);
        memory.turns.begin_plan(context.now);
        Observer {
            cluster,
            context,
            memory,
            explainer: OnceCell::new(),
            backends: OnceCell::new(),
            wide_looks: Cell::new(0),
        }
    }

    /// Ends the plan. Returns when the next time limit is reached, which needs another plan even if
    /// no record changes.
    pub(crate) fn finish(self) -> Option<Duration> {
        let Memory {
            waits,
            attempts,
            turns,
            served_before,
        } = self.memory;
        // forget a domain once its former version has no unit any more
        if !served_before.is_empty() {
            let versions = BTreeSet::from_iter(self.cluster.units.values().map(|unit| unit.hash));
            served_before.retain(|_, version| versions.contains(version));
        }
        let times = [
            waits.next_limit(),
            attempts.next_limit(),
            turns.next_limit(),
        ];
        times.into_iter().flatten().min()
    }

    pub(crate) fn now(&self) -> Duration {
        self.context.now
    }

    /// Judges a unit with the version and the desired state of its record.
    pub(crate) fn judge(&mut self, unit: &Unit, settle_time: Duration) -> Verdict {
        if unit.desired == DesiredState::Inactive {
            return Verdict::Healthy;
        }
        let is_global = unit.may_be_global();
        if !is_global && !self.cluster.targets.contains_key(&unit.name) {
            return self.judge_pending(unit);
        }
        let mut verdict = Verdict::Healthy;
        for machine in self.machines_of(unit) {
            let id = TargetId {
                unit: unit.name.clone(),
                machine: is_global.then(|| machine.clone()),
            };
            match self.judge_on(unit, &id, machine, settle_time) {
                Verdict::Healthy => {}
                Verdict::Unsettled => verdict = Verdict::Unsettled,
                failed => return failed,
            }
        }
        verdict
    }

    /// Judges a unit that has got another machine or other data. `UpdateTimeoutSec=` does not
    /// apply, as data may take hours to follow. A clean exit is no failure here, because the
    /// version is not new.
    pub(crate) fn judge_arrival(&mut self, unit: &Unit, settle_time: Duration) -> Verdict {
        let id = TargetId {
            unit: unit.name.clone(),
            machine: None,
        };
        let target = TargetUpdate::new(unit.hash, unit.hash);
        match (
            unit.desired,
            Condition::of(self.cluster, &id, &target, None),
        ) {
            (DesiredState::Launched, Condition::InProgress) => Verdict::Unsettled,
            (_, Condition::Failed(machine, _))
                if self
                    .state_on(&unit.name, &machine)
                    .is_some_and(has_exited_cleanly) =>
            {
                Verdict::Healthy
            }
            _ => self.judge(unit, settle_time),
        }
    }

    fn judge_pending(&mut self, unit: &Unit) -> Verdict {
        if !self.has_waited(&unit.name, Wait::Machine, PENDING_LIMIT) {
            return Verdict::Unsettled;
        }
        let refusals = self.explainer().refusals(&unit.name);
        let machines = self.cluster.machines.len();
        // an unmet `Condition...=` on every possible machine is not a failure, as in systemd
        if is_skipped(&refusals, machines) {
            return Verdict::Healthy;
        }
        Verdict::Pending(failure(&unit.name, pending_reason(&refusals, machines)))
    }

    /// Judges a unit on one of its machines. A loaded unit only has to be reported there; a
    /// launched one must become healthy.
    fn judge_on(
        &mut self,
        unit: &Unit,
        id: &TargetId,
        machine: &MachineId,
        settle_time: Duration,
    ) -> Verdict {
        let state = self.state_on(&unit.name, machine);
        let on_machine = |reason: &str| Failure {
            machine: Some(machine.clone()),
            ..failure(&unit.name, reason)
        };
        if unit.desired == DesiredState::Loaded {
            return match state.filter(|state| !state.starting) {
                Some(state) if state.rejected_hash == Some(unit.hash) => {
                    Verdict::Failed(on_machine(&state.problem))
                }
                _ if self.has_reported_on(unit, machine) => Verdict::Healthy,
                _ => Verdict::Unsettled,
            };
        }
        if state.is_some_and(|state| is_of_earlier_attempt(unit, state)) {
            return Verdict::Unsettled;
        }
        let target = TargetUpdate::new(unit.hash, unit.hash);
        let verdict = self.judge_target(id, &target, None, settle_time);
        let may_move = state.is_some_and(|state| state.activity().may_be_rescheduled());
        match (verdict, state.and_then(|state| state.ending.as_ref())) {
            (Verdict::Unsettled, _) => Verdict::Unsettled,
            // wait for the outcome on the next machine
            _ if may_move && self.is_rescheduling(id, machine) => Verdict::Unsettled,
            (Verdict::Pending(_), Some(ending)) => {
                Verdict::Failed(on_machine(&ending.explanation()))
            }
            (verdict, _) => verdict,
        }
    }

    fn is_rescheduling(&self, id: &TargetId, machine: &MachineId) -> bool {
        id.machine.is_none() && self.explainer().is_rescheduling(&id.unit, machine)
    }

    /// Whether the machines of a unit have its version, or have reported why not.
    pub(crate) fn has_reported(&self, unit: &Unit) -> bool {
        let mut machines = self.machines_of(unit).into_iter();
        machines.all(|machine| self.has_reported_on(unit, machine))
    }

    /// Whether a machine has loaded the unit's version, rejected it, or reported a problem with it.
    /// Also true for a lost machine, which cannot report.
    fn has_reported_on(&self, unit: &Unit, machine: &MachineId) -> bool {
        let has_reported = |state: &UnitState| {
            let has_file = state.hash == unit.hash && state.current_state != DesiredState::Inactive;
            let is_stopping = state.current_state > unit.desired;
            let has_problem = !state.problem.is_empty() && !state.starting;
            (has_file && !is_stopping)
                || state.rejected_hash == Some(unit.hash)
                || (has_problem && state.hash == unit.hash)
        };
        !self.cluster.machines.contains_key(machine)
            || self.state_on(&unit.name, machine).is_some_and(has_reported)
    }

    /// Whether a machine runs a unit, or has not noticed yet that the unit is no longer launched.
    pub(crate) fn may_run(&self, unit: &UnitName) -> bool {
        let is_launched = |state: &UnitState| state.current_state == DesiredState::Launched;
        self.states(unit)
            .any(|(_, state)| state.occupies_machine() || is_launched(state))
    }

    /// Whether the machines have removed a destroyed unit, so that it has no states. A machine that
    /// has stopped it and reports a problem counts as done.
    pub(crate) fn is_removed(&self, unit: &UnitName) -> bool {
        self.states(unit)
            .all(|(_, state)| !state.occupies_machine() && !state.problem.is_empty())
    }

    /// Whether a unit is in a run that must end first. `by_timer`: a timer starts the unit.
    pub(crate) fn awaits_job(&mut self, unit: &Unit, by_timer: bool) -> bool {
        let Some(record) = self.cluster.files.get(&unit.hash) else {
            return false;
        };
        let kind = Kind::of(&unit.name, &record.file);
        let is_running = self
            .states(&unit.name)
            .any(|(_, state)| kind.is_running_job(state.active_state(), by_timer));
        let limit = unit
            .requirements
            .as_ref()
            .and_then(|requirements| requirements.job_wait);
        let limit = limit.map_or(Duration::MAX, Duration::from_secs);
        is_running && !self.has_waited(&unit.name, Wait::EndOfJob, limit)
    }

    /// Whether this plan may stop a unit: the disruption budget agrees, or the stop has waited for
    /// as long as it may.
    pub(crate) fn admit(&mut self, machine: &MachineId, unit: &UnitName, cause: Cause<'_>) -> bool {
        let budget = DisruptionBudget::new(self.cluster);
        self.memory
            .turns
            .admit(budget, machine, &[unit], cause)
            .is_ok()
    }

    /// Whether a stop that the scheduler holds back has waited for as long as it may.
    pub(crate) fn has_waited_for_budget(
        &mut self,
        unit: &UnitName,
        wait: &disruption_budget::Wait,
    ) -> bool {
        self.has_waited(unit, Wait::Budget, wait.limit())
    }

    /// Whether a time has come. If not, the leader plans again at that time.
    pub(crate) fn has_come(&mut self, time: Duration) -> bool {
        self.memory.waits.has_come(time)
    }

    /// Whether the volumes of a unit have been without a holder for longer than a failover takes.
    pub(crate) fn has_waited_for_holder(&mut self, unit: &UnitName) -> bool {
        self.has_waited(unit, Wait::Holder, HOLDER_LIMIT)
    }

    /// The states of a unit on the machines that are not lost.
    pub(crate) fn states(
        &self,
        unit: &UnitName,
    ) -> impl Iterator<Item = (&'c MachineId, &'c UnitState)> + use<'c> {
        let cluster = self.cluster;
        let states = cluster.unit_states.get(unit).into_iter().flatten();
        states.filter(move |(machine, _)| cluster.machines.contains_key(*machine))
    }

    pub(crate) fn state_on(&self, unit: &UnitName, machine: &MachineId) -> Option<&'c UnitState> {
        self.cluster.unit_states.get(unit)?.get(machine)
    }

    /// The machine of a unit, which may be lost, or the live machines of a global one.
    fn machines_of(&self, unit: &Unit) -> Vec<&'c MachineId> {
        let cluster = self.cluster;
        if !unit.may_be_global() {
            return Vec::from_iter(cluster.targets.get(&unit.name));
        }
        let is_assigned = |machine: &&MachineId| {
            let schedule = cluster.schedule.get(*machine);
            schedule.is_some_and(|units| units.contains_key(&unit.name))
        };
        cluster.machines.keys().filter(is_assigned).collect()
    }

    /// Whether the planner has been waiting for this without a break for the time `limit`.
    fn has_waited(&mut self, unit: &UnitName, wait: Wait, limit: Duration) -> bool {
        self.memory.waits.has_reached((unit.clone(), wait), limit)
    }

    fn backends(&self) -> &Backends {
        self.wide_looks.update(|count| count + 1);
        self.backends.get_or_init(|| Backends::new(self.cluster))
    }

    /// How often this plan has asked the scheduler or the fronts, whose answers depend on all records.
    pub(crate) fn wide_looks(&self) -> usize {
        self.wide_looks.get()
    }

    /// Sets the timers aside that this plan has asked for so far.
    pub(crate) fn suspend(&mut self) -> Suspended {
        Suspended(
            self.memory.waits.take_running(),
            self.memory.attempts.take_running(),
        )
    }

    /// Takes timers back that this plan has asked for.
    pub(crate) fn keep(&mut self, Suspended(waits, attempts): Suspended) {
        self.memory.waits.keep_running(waits);
        self.memory.attempts.keep_running(attempts);
    }

    /// Takes timers of an earlier plan back. They continue if this plan asks for them.
    pub(crate) fn resume(&mut self, Suspended(waits, attempts): Suspended) {
        self.memory.waits.resume(waits);
        self.memory.attempts.resume(attempts);
    }

    pub(crate) fn explainer(&self) -> &Explainer {
        self.wide_looks.update(|count| count + 1);
        self.explainer
            .get_or_init(|| Explainer::new(self.cluster, self.context))
    }
}

fn has_exited_cleanly(state: &UnitState) -> bool {
    model::activity::is_clean_exit(&state.crash) || state.activity() == model::Activity::Exited
}

/// Whether a state describes an attempt from before the present request to start this version.
///
/// For example, web has failed, and a deployment starts it again. Its machine reports the old
/// failure until it has handled the request, and that report must not fail the deployment.
fn is_of_earlier_attempt(unit: &Unit, state: &UnitState) -> bool {
    let is_unhandled = match state.current_state {
        DesiredState::Launched => state.start_request < unit.start_request,
        // The machine has not launched the unit. It has handled the request only if it reports
        // what prevents the start: a problem that is not the crash of an earlier run.
        _ => {
            let is_start_prevented = !state.problem.is_empty() && state.crash.is_empty();
            !is_start_prevented
        }
    };
    state.hash == unit.hash && is_unhandled && !state.starting
}

/// A failure that is not that of one machine.
pub(crate) fn failure(unit: &UnitName, reason: impl Into<String>) -> Failure {
    Failure {
        unit: unit.clone(),
        machine: None,
        reason: reason.into(),
    }
}
