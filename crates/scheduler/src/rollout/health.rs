//! Judges whether a target is healthy with the version that it got.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet::rollout::{MAX_SETTLE_TIME, RolloutFailure, TargetId, TargetUpdate};
use fleet::{Activity, Cluster, DesiredState, Ending, Kind, MachineId, UnitState};
use unitfile::{Hash, UnitName};

/// How long to wait for the agent's explanation of a failure, and for the next attempt of an
/// operation that failed.
const FAILURE_LIMIT: Duration = Duration::from_secs(5);

/// How long a target may be on no machine, or on a lost one, until the others stop waiting for it.
const ABSENCE_LIMIT: Duration = Duration::from_secs(10);

/// The result of a version on one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Health {
    /// It is not known yet.
    Unsettled,
    Healthy,
    Failed(RolloutFailure),
    /// For a while, the target has been unable to run for a reason that is not its version.
    Absent,
}

/// Remembers how long each target has been in its present condition.
///
/// A new leader starts counting again.
#[derive(Debug, Default)]
pub(crate) struct HealthMonitor {
    observations: BTreeMap<TargetId, Observation>,
    /// What was known about each updated target when it was healthy.
    updated: BTreeMap<TargetId, UpdatedTarget>,
    /// The earliest time at which a target changes its health although no record changes.
    pub(crate) check_at: Option<Duration>,
}

#[derive(Debug)]
struct Observation {
    version: Hash,
    condition: Condition,
    since: Duration,
}

#[derive(Debug)]
struct UpdatedTarget {
    since: Duration,
    restarts: u32,
    crash: String,
}

/// What the records say about a target.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Condition {
    /// The target is not to run, or has finished successfully.
    Done,
    /// The machine has not carried out the assignment yet, or the unit is starting.
    InProgress,
    Up(MachineId),
    /// The machine reports a failure that may be temporary or not yet explained.
    Failing(MachineId, String),
    Failed(MachineId, String),
    /// The target has no machine or a lost one, or was stopped together with a unit that stays down.
    Absent(Option<MachineId>),
}

impl HealthMonitor {
    /// Forgets all targets but those that an unfinished rollout changes.
    pub(crate) fn retain(&mut self, is_needed: impl Fn(&TargetId) -> bool) {
        self.observations.retain(|target, _| is_needed(target));
        self.updated.retain(|target, _| is_needed(target));
        self.check_at = None;
    }

    /// Judges a target that got the version `target.current`.
    pub(crate) fn judge(
        &mut self,
        cluster: &Cluster,
        id: &TargetId,
        target: &TargetUpdate,
        settle_time: Duration,
        now: Duration,
    ) -> Health {
        let condition = Condition::of(cluster, id, target);
        let limit = match condition {
            Condition::Done | Condition::Failed(..) => Duration::ZERO,
            Condition::InProgress => Duration::MAX,
            Condition::Up(_) => settle_time,
            Condition::Failing(..) => FAILURE_LIMIT,
            Condition::Absent(_) => ABSENCE_LIMIT,
        };
        let since = self.since(id, target.current, &condition, now);
        let Some(ends_at) = since.checked_add(limit) else {
            return Health::Unsettled;
        };
        if now < ends_at {
            self.check_at = Some(self.check_at.map_or(ends_at, |at| at.min(ends_at)));
            return Health::Unsettled;
        }
        condition.into_health(id)
    }

    /// Returns the crash or the failed health check of a target that was healthy with its new version at
    /// first. A failure much later says little about the version.
    pub(super) fn later_crash(
        &mut self,
        cluster: &Cluster,
        id: &TargetId,
        target: &TargetUpdate,
        now: Duration,
    ) -> Option<RolloutFailure> {
        let machine = machine_of(cluster, id)?;
        let state = cluster.unit_states.get(&id.unit)?.get(machine)?;
        let known = self.updated.entry(id.clone()).or_insert(UpdatedTarget {
            since: now,
            restarts: state.restarts,
            crash: state.crash.clone(),
        });
        let is_new = (state.restarts, &state.crash) != (known.restarts, &known.crash);
        let is_early = now < known.since.saturating_add(MAX_SETTLE_TIME);
        let is_crash = is_new && is_early && !state.crash.is_empty();
        let is_unhealthy = is_early && state.activity() == Activity::Unhealthy;
        let is_of_update = target.from != target.to && state.hash == target.to;
        ((is_crash || is_unhealthy) && is_of_update).then(|| RolloutFailure {
            unit: id.unit.clone(),
            machine: Some(machine.clone()),
            reason: if is_crash {
                state.crash.clone()
            } else {
                state.explanation()
            },
        })
    }

    /// Returns since when the target has been in this condition.
    fn since(
        &mut self,
        id: &TargetId,
        version: Hash,
        condition: &Condition,
        now: Duration,
    ) -> Duration {
        let previous = self.observations.get(id);
        let unchanged = previous
            .filter(|previous| previous.version == version && previous.condition == *condition);
        if let Some(unchanged) = unchanged {
            return unchanged.since;
        }
        let observation = Observation {
            version,
            condition: condition.clone(),
            since: now,
        };
        self.observations.insert(id.clone(), observation);
        now
    }
}

impl Condition {
    fn of(cluster: &Cluster, id: &TargetId, target: &TargetUpdate) -> Condition {
        if !is_launched(cluster, id) {
            return Condition::Done;
        }
        let Some(machine) = machine_of(cluster, id) else {
            return Condition::Absent(None);
        };
        if !cluster.machines.contains_key(machine) {
            return Condition::Absent(Some(machine.clone()));
        }
        let states = cluster.unit_states.get(&id.unit);
        match states.and_then(|states| states.get(machine)) {
            Some(state) => Condition::on_machine(cluster, id, machine, state, target),
            None => Condition::InProgress,
        }
    }

    fn on_machine(
        cluster: &Cluster,
        id: &TargetId,
        machine: &MachineId,
        state: &UnitState,
        target: &TargetUpdate,
    ) -> Condition {
        let version = target.current;
        let failed = |reason: String| Condition::Failed(machine.clone(), reason);
        let failing = |reason: &str| Condition::Failing(machine.clone(), reason.to_owned());
        if state.rejected_hash == Some(version) && !state.starting {
            return failing(&state.problem);
        }
        if state.hash != version {
            return Condition::InProgress;
        }
        if !state.crash.is_empty() {
            return failed(state.crash.clone());
        }
        let is_launched = state.current_state == DesiredState::Launched;
        let explanation = state.ending.as_ref().map(Ending::explanation);
        match state.activity() {
            Activity::Running => Condition::Up(machine.clone()),
            Activity::Loaded | Activity::Waiting | Activity::Starting | Activity::Stopping => {
                Condition::InProgress
            }
            Activity::Unhealthy => failed(state.explanation()),
            Activity::Restarting => failing("the unit has ended, and systemd restarts it"),
            // releases before Ending did not tell a job from a service that has exited
            Activity::Finished
                if state.ending.is_none() && !may_end(cluster, &id.unit, version) =>
            {
                failed(Ending::Exited.explanation())
            }
            Activity::Finished => Condition::Done,
            // a unit that has never run on the machine loses nothing, and may try another one
            Activity::Skipped
                if id.machine.is_some()
                    || !cluster.has_run_on(&id.unit, machine)
                    || !is_new_condition(cluster, state, target) =>
            {
                Condition::Done
            }
            Activity::DependencyStopped => {
                if returns_with_dependency(cluster, machine, state) {
                    Condition::InProgress
                } else {
                    Condition::Absent(Some(machine.clone()))
                }
            }
            Activity::Failed if !state.problem.is_empty() && is_launched => {
                failed(state.problem.clone())
            }
            Activity::Failed if !state.problem.is_empty() => failing(&state.problem),
            Activity::Skipped | Activity::Exited | Activity::Stopped | Activity::Failed => {
                explanation.map_or_else(|| failing("the unit has failed"), failed)
            }
        }
    }

    /// The health of a target that has been in this condition for long enough.
    fn into_health(self, id: &TargetId) -> Health {
        let (machine, reason) = match self {
            Condition::InProgress => return Health::Unsettled,
            Condition::Done | Condition::Up(_) => return Health::Healthy,
            Condition::Absent(_) => return Health::Absent,
            Condition::Failing(machine, reason) | Condition::Failed(machine, reason) => {
                (machine, reason)
            }
        };
        Health::Failed(RolloutFailure {
            unit: id.unit.clone(),
            machine: Some(machine),
            reason,
        })
    }
}

/// Whether no machine runs a target, nor is to run it.
pub(super) fn is_pending(cluster: &Cluster, id: &TargetId) -> bool {
    machine_of(cluster, id).is_none()
}

/// Whether a target has a machine that can run it now.
pub(super) fn has_machine(cluster: &Cluster, id: &TargetId) -> bool {
    let machine = machine_of(cluster, id);
    machine.is_some_and(|id| cluster.machines.contains_key(id))
}

/// Whether systemd reports a target as running.
pub(super) fn is_up(cluster: &Cluster, id: &TargetId) -> bool {
    let states = cluster.unit_states.get(&id.unit);
    let state = machine_of(cluster, id).and_then(|machine| states?.get(machine));
    state.is_some_and(UnitState::occupies_machine)
}

/// Whether a target is to run.
pub(super) fn is_launched(cluster: &Cluster, id: &TargetId) -> bool {
    let unit = cluster.units.get(&id.unit);
    unit.is_some_and(|unit| unit.desired == DesiredState::Launched)
}

/// The machine to which a target is assigned. It may be lost.
pub(super) fn machine_of<'a>(cluster: &'a Cluster, id: &'a TargetId) -> Option<&'a MachineId> {
    let Some(machine) = &id.machine else {
        return cluster.targets.get(&id.unit);
    };
    let assignments = cluster.schedule.get(machine)?;
    assignments.contains_key(&id.unit).then_some(machine)
}

/// Whether a unit with this file may end by itself.
fn may_end(cluster: &Cluster, unit: &UnitName, version: Hash) -> bool {
    cluster
        .files
        .get(&version)
        .is_none_or(|record| !matches!(Kind::of(unit, &record.file), Kind::Service { .. }))
}

/// Whether a unit that was skipped would have been started with its previous version, which has other
/// conditions of this kind.
fn is_new_condition(cluster: &Cluster, state: &UnitState, target: &TargetUpdate) -> bool {
    let condition = state.unmet_condition().unwrap_or_default();
    let (option, _) = condition.split_once('=').unwrap_or((condition, ""));
    let section = match option {
        "ExecCondition" => "Service",
        _ => "Unit",
    };
    let conditions = |version: Hash| {
        let record = cluster.files.get(&version)?;
        Some(record.file.values(section, option).collect::<Vec<_>>())
    };
    conditions(target.from) != conditions(target.current)
}

/// Whether the unit with which another one was stopped is up or about to be. Its machine then starts
/// the other one again.
fn returns_with_dependency(cluster: &Cluster, machine: &MachineId, state: &UnitState) -> bool {
    let Some(Ending::DependencyStopped(dependency)) = &state.ending else {
        return false;
    };
    let states = cluster.unit_states.get(dependency);
    let dependency = states.and_then(|states| states.get(machine));
    dependency.is_some_and(UnitState::occupies_machine)
}
