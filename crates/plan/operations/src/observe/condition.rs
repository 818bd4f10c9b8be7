//! What the records say about a target at this moment.
//!
//! A *target* is a unit, or a global unit on one machine. A rollout takes it from the version
//! `from` to the version `to`, and `current` is the version that it has been given so far. An
//! *order* is a request to restart or reload it instead.

use model::activity::is_clean_exit;
use model::address::UnitAddress;
use model::quadlet::QuadletName;
use model::rollout::{RolloutFailure, TargetId, TargetUpdate};
use model::{
    Activity, Cluster, DesiredState, Ending, Kind, MachineId, Order, Refusal, UnitState, Verb,
};
use unitfile::{Hash, UnitName};

/// How often systemd may restart a new container before its deployment fails.
const EARLY_RESTARTS: u32 = 3;

/// What the records say about a target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// The target is not to run, or has finished successfully.
    Done,
    /// The machine has not carried out the assignment yet, or the unit is starting.
    InProgress,
    /// The machine waits before it changes the unit, such as for the end of a job, or its fleetd is
    /// down. Each has its own limit.
    Postponed,
    Up(MachineId),
    /// The machine reports a failure that may be temporary or not yet explained.
    Failing(MachineId, String),
    Failed(MachineId, String),
    /// The target has no machine or a lost one, or was stopped together with a unit that stays down.
    Absent(Option<MachineId>),
}

impl Condition {
    /// The condition of a target that has got the version `target.current`, or an order.
    pub(crate) fn of(
        cluster: &Cluster,
        id: &TargetId,
        target: &TargetUpdate,
        order: Option<Order>,
    ) -> Condition {
        let may_be_activated = is_loaded(cluster, id) && has_machine(cluster, id);
        if !is_launched(cluster, id) && !may_be_activated {
            return Condition::Done;
        }
        let Some(machine) = machine_of(cluster, id) else {
            return Condition::Absent(None);
        };
        if !cluster.machines.contains_key(machine) {
            return Condition::Absent(Some(machine.clone()));
        }
        let is_update = target.current == target.to && target.from != target.to;
        if is_update && let Some(address) = address_without_network(cluster, id) {
            let reason = format!("no machine has an interface in {address} (Address=)");
            return Condition::Failed(machine.clone(), reason);
        }
        let Some(state) = state_of(cluster, id) else {
            return Condition::InProgress;
        };
        if let Some(condition) = Condition::before_change(machine, state, target, order) {
            return condition;
        }
        // neither an order nor a change of version, as when a unit has moved to another machine
        let is_plain_start = order.is_none() && target.from == target.to;
        if order.is_some() && is_clean_exit(&state.crash) {
            // accept a clean exit, as of a worker that ends after each batch; it is a failure only
            // for a new version
            Condition::Done
        } else if is_plain_start && may_recover(cluster, state) {
            match state.activity() {
                Activity::Restarting => Condition::InProgress,
                _ => Condition::on_machine(cluster, id, machine, state, target),
            }
        } else if !state.crash.is_empty() {
            Condition::Failed(machine.clone(), state.crash.clone())
        } else if may_be_activated {
            Condition::on_demand(machine, state)
        } else {
            Condition::on_machine(cluster, id, machine, state, target)
        }
    }

    /// The condition while the machine has not applied the version or the order, or has failed to.
    /// `None` once it has: only then does `state` describe the run that is to be judged.
    fn before_change(
        machine: &MachineId,
        state: &UnitState,
        target: &TargetUpdate,
        order: Option<Order>,
    ) -> Option<Condition> {
        let is_behind = state.hash != target.current
            || order.is_some_and(|order| state.order.serial < order.serial);
        // wait for the start: after the stop of a restart, the state still tells how the previous
        // run has ended
        let awaits_start = order.is_some_and(|order| order.verb == Verb::Restart)
            && state.current_state != DesiredState::Launched
            && state.problem.is_empty();
        let has_order_failed = order.is_some_and(|order| state.order.serial == order.serial)
            && !state.order.failure.is_empty();
        let is_version_rejected = state.rejected_hash == Some(target.current) && !state.starting;
        if is_version_rejected {
            Some(Condition::Failing(machine.clone(), state.problem.clone()))
        } else if is_behind && !state.wait.is_empty() {
            Some(Condition::Postponed)
        } else if has_order_failed {
            Some(Condition::Failed(
                machine.clone(),
                state.order.failure.clone(),
            ))
        } else if is_behind || awaits_start {
            Some(Condition::InProgress)
        } else {
            None
        }
    }

    /// The condition of a loaded unit that has not crashed. It need not run.
    fn on_demand(machine: &MachineId, state: &UnitState) -> Condition {
        match state.activity() {
            Activity::Running if state.awaits_readiness() => Condition::InProgress,
            Activity::Running => Condition::Up(machine.clone()),
            Activity::Unhealthy => Condition::Failed(machine.clone(), state.explanation()),
            activity if activity.is_transitional() => Condition::InProgress,
            _ => Condition::Done,
        }
    }

    /// The condition of a launched unit that has not crashed.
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
        let is_launched = state.current_state == DesiredState::Launched;
        let is_global = id.machine.is_some();
        let explanation = state.ending.as_ref().map(Ending::explanation);
        match state.activity() {
            Activity::Running if state.awaits_readiness() => Condition::InProgress,
            Activity::Running => Condition::Up(machine.clone()),
            Activity::Loaded
            | Activity::Waiting
            | Activity::Starting
            | Activity::Paused
            | Activity::Stopping => Condition::InProgress,
            Activity::Unhealthy => failed(state.explanation()),
            Activity::Restarting => failing("the unit has ended, and systemd restarts it"),
            // decide by the unit file for a machine whose release reports no `Ending`
            Activity::Finished
                if state.ending.is_none() && !may_end(cluster, &id.unit, version) =>
            {
                failed(Ending::Exited.explanation())
            }
            Activity::Finished => Condition::Done,
            // a skip is a failure only if a new condition stops a unit that has run on this machine
            Activity::Skipped
                if is_global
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
}

/// Whether a container has crashed only a few times, and is restarted without a limit. Programs that are
/// written for Docker rely on that while their database starts.
fn may_recover(cluster: &Cluster, state: &UnitState) -> bool {
    !state.crash.is_empty()
        && state.active_state().is_up()
        && state.restarts <= EARLY_RESTARTS
        && cluster.files.get(&state.hash).is_some_and(|record| {
            QuadletName::of(&record.file).is_some()
                && record.file.values("Unit", "StartLimitIntervalSec").last() == Some("0")
        })
}

/// Returns an address of a target that no machine can have. The unit keeps its machine for a new
/// version, and with `MoveOrder=start-first` it even runs there.
fn address_without_network<'a>(cluster: &'a Cluster, id: &TargetId) -> Option<&'a UnitAddress> {
    let requirements = cluster.units.get(&id.unit)?.requirements.as_ref()?;
    requirements.addresses.iter().find(|address| {
        cluster.machines.values().all(|machine| {
            machine.networks.as_ref().is_some_and(|networks| {
                let interface = address.interface_in(networks, &machine.disconnected_networks);
                matches!(interface, Err(Refusal::NoInterface(_)))
            })
        })
    })
}

/// Whether no machine runs a target, nor is to run it.
pub(crate) fn is_pending(cluster: &Cluster, id: &TargetId) -> bool {
    machine_of(cluster, id).is_none()
}

/// Whether a target has a machine that can run it now.
pub(crate) fn has_machine(cluster: &Cluster, id: &TargetId) -> bool {
    let machine = machine_of(cluster, id);
    machine.is_some_and(|id| cluster.machines.contains_key(id))
}

/// Whether the state of a target stands still, because the fleetd of its machine is down or stalls.
pub(crate) fn is_unwatched(cluster: &Cluster, id: &TargetId) -> bool {
    let machine = machine_of(cluster, id).and_then(|id| cluster.machines.get(id));
    machine.is_some_and(|machine| machine.restarting)
}

/// Whether systemd reports a target as running.
pub(crate) fn is_up(cluster: &Cluster, id: &TargetId) -> bool {
    state_of(cluster, id).is_some_and(UnitState::occupies_machine)
}

/// The state of a target on the machine to which it is assigned.
pub(crate) fn state_of<'a>(cluster: &'a Cluster, id: &'a TargetId) -> Option<&'a UnitState> {
    cluster
        .unit_states
        .get(&id.unit)?
        .get(machine_of(cluster, id)?)
}

/// Whether a target is on a machine without being started by the cluster.
pub(crate) fn is_loaded(cluster: &Cluster, id: &TargetId) -> bool {
    let unit = cluster.units.get(&id.unit);
    unit.is_some_and(|unit| unit.desired == DesiredState::Loaded)
}

/// Whether a target runs because another unit has started it, such as its socket.
pub(crate) fn is_activated(cluster: &Cluster, id: &TargetId) -> bool {
    is_loaded(cluster, id) && is_up(cluster, id)
}

/// Whether the version in a target's record has a domain.
pub(crate) fn is_site(cluster: &Cluster, id: &TargetId) -> bool {
    let unit = cluster.units.get(&id.unit);
    unit.and_then(|unit| unit.requirements.as_ref())
        .is_some_and(|requirements| !requirements.domains.is_empty())
}

/// Whether a target is to run.
pub(crate) fn is_launched(cluster: &Cluster, id: &TargetId) -> bool {
    let unit = cluster.units.get(&id.unit);
    unit.is_some_and(|unit| unit.desired == DesiredState::Launched)
}

/// The machine to which a target is assigned. It may be lost.
pub(crate) fn machine_of<'a>(cluster: &'a Cluster, id: &'a TargetId) -> Option<&'a MachineId> {
    let Some(machine) = &id.machine else {
        return cluster.targets.get(&id.unit);
    };
    let assignments = cluster.schedule.get(machine)?;
    assignments.contains_key(&id.unit).then_some(machine)
}

/// The failure of a target on its machine.
pub(crate) fn failure_of(cluster: &Cluster, id: &TargetId, reason: String) -> RolloutFailure {
    RolloutFailure {
        unit: id.unit.clone(),
        machine: machine_of(cluster, id).cloned(),
        reason,
    }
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
