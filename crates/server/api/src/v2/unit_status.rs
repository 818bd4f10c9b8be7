//! The status of a unit: its machine, its states, and why it is pending.

use api_types::v2::{
    Extensible, FailedAttempt, MachineUnitState, StickyUnit, UnitAddress, UnitStatus,
};
use model::address::address_service;
use model::format_time_span;
use model::{Cluster, DesiredState, MachineId, Rollout, Unit, UnitState};
use scheduler::Retention;
use unitfile::UnitName;

use super::machines::address;
use crate::clock;
use crate::snapshot::Snapshot;

/// Returns the status of the unit with this name, which may be invalid.
pub(super) fn unit_status(snapshot: &mut Snapshot, name: &str) -> UnitStatus {
    let existing = UnitName::parse(name)
        .ok()
        .and_then(|name| existing_unit(snapshot, &name));
    UnitStatus {
        name: name.to_owned(),
        states: machine_states(snapshot.cluster(), name),
        ..existing.unwrap_or_default()
    }
}

/// Whether the status of a unit changes only with its own records, the registrations of machines and
/// the rollouts. That of any other unit depends on the scheduler's view, or on other units.
pub(super) fn follows_from_own_records(cluster: &Cluster, name: &str) -> bool {
    let mut states = cluster.unit_states.get(name).into_iter().flatten();
    let is_troubled = states.any(|(_, state)| {
        !state.problem.is_empty()
            || state.activity().may_be_rescheduled()
            || state.unmet_condition().is_some()
    });
    let is_settled = |unit: &Unit| {
        let has_addresses = unit.requirements.iter().any(|it| !it.addresses.is_empty());
        !has_addresses
            && match cluster.targets.get(name) {
                Some(machine) => cluster.machines.contains_key(machine),
                None => unit.desired == DesiredState::Inactive || unit.name.is_template(),
            }
    };
    !is_troubled && cluster.units.get(name).is_none_or(is_settled)
}

/// Returns the status without its name and states, or `None` if the unit does not exist.
fn existing_unit(snapshot: &mut Snapshot, name: &UnitName) -> Option<UnitStatus> {
    let cluster = snapshot.cluster();
    let unit = cluster.units.get(name)?;
    let requirements = unit.requirements.as_ref();
    let global = requirements.is_some_and(|requirements| requirements.global);
    let current_state = if global {
        Extensible::Absent
    } else {
        cluster.current_state(name).unwrap_or_default().into()
    };
    let machine = cluster.targets.get(name);
    let needs_machine =
        machine.is_none() && unit.desired != DesiredState::Inactive && !name.is_template();
    let requested_machine = cluster
        .move_requests
        .get(name)
        .map(|request| &request.machine);
    let mut status = UnitStatus {
        exists: true,
        hash: unit.hash.to_string(),
        next_hash: next_hash(cluster, unit),
        global,
        job: requirements.is_some_and(|requirements| requirements.is_job),
        min_ready: requirements.and_then(|requirements| requirements.min_ready?.try_into().ok()),
        desired_state: unit.desired.into(),
        current_state,
        machine_id: machine.map(ToString::to_string).unwrap_or_default(),
        primary_ip: machine.map_or_else(String::new, |id| address(cluster, id)),
        scheduled_machines: usize::from(machine.is_some()),
        addresses: unit_addresses(cluster, unit),
        requested_machine_id: requested_machine.map_or_else(String::new, ToString::to_string),
        failed_attempts: failed_attempts(cluster, unit),
        ..UnitStatus::default()
    };
    let skipping_machine = machine
        .filter(|machine| is_skipped_by(cluster, unit, machine))
        .cloned();
    let lost_machine = machine.filter(|id| !cluster.machines.contains_key(*id));
    if let Some(machine) = lost_machine.cloned() {
        status.pending_reason = retention_reason(snapshot, name, &machine);
    }
    if needs_machine {
        add_feasibility(snapshot, name, &mut status);
    } else if let Some(machine) = skipping_machine {
        let (_, explainer) = snapshot.explain();
        status.skipped = !explainer.is_rescheduling(name, &machine);
    }
    status.rescheduling = is_rescheduling(snapshot, name);
    Some(status)
}

/// Whether the machine of a launched unit does not meet a condition of its present version.
fn is_skipped_by(cluster: &Cluster, unit: &Unit, machine: &MachineId) -> bool {
    let states = cluster.unit_states.get(&unit.name);
    let state = states.and_then(|states| states.get(machine));
    unit.desired == DesiredState::Launched
        && state.is_some_and(|state| {
            state.hash == unit.hash
                && state.current_state == DesiredState::Launched
                && !state.occupies_machine()
                && state.unmet_condition().is_some()
        })
}

fn failed_attempts(cluster: &Cluster, unit: &Unit) -> Vec<FailedAttempt> {
    let reschedule = cluster.reschedules.get(&unit.name);
    let current = reschedule.filter(|reschedule| reschedule.hash == unit.hash);
    let attempts = current
        .into_iter()
        .flat_map(|reschedule| &reschedule.attempts);
    attempts
        .map(|(machine, attempt)| FailedAttempt {
            machine_id: machine.to_string(),
            primary_ip: address(cluster, machine),
            count: attempt.count,
            condition: attempt.condition.clone(),
        })
        .collect()
}

/// Whether a unit is down on its machine, and the leader is about to try another machine.
fn is_rescheduling(snapshot: &mut Snapshot, name: &UnitName) -> bool {
    let cluster = snapshot.cluster();
    let is_down = |machine: &&MachineId| {
        let state = cluster
            .unit_states
            .get(name)
            .and_then(|states| states.get(*machine));
        state.is_some_and(|state| state.activity().may_be_rescheduled())
    };
    let machine = cluster.targets.get(name).filter(is_down).cloned();
    cluster.leader.is_some()
        && machine.is_some_and(|machine| snapshot.explain().1.is_rescheduling(name, &machine))
}

/// The addresses of a unit, with the machines that have claimed them.
fn unit_addresses(cluster: &Cluster, unit: &Unit) -> Vec<UnitAddress> {
    let requirements = unit.requirements.iter();
    let addresses = requirements.flat_map(|requirements| &requirements.addresses);
    addresses
        .map(|address| {
            let service = address_service(address.ip());
            let claim = service.and_then(|service| cluster.claims.get(&service));
            let has_address = |other: &&Unit| {
                let mut addresses = other
                    .requirements
                    .iter()
                    .flat_map(|requirements| &requirements.addresses);
                other.name != unit.name
                    && other.desired == DesiredState::Launched
                    && addresses.any(|declared| declared.ip() == address.ip())
            };
            // look for another launched unit with this address on the machine that has claimed it
            let schedule = claim.and_then(|claim| cluster.schedule.get(&claim.machine));
            let other = schedule
                .into_iter()
                .flatten()
                .filter_map(|(name, _)| cluster.units.get(name))
                .find(has_address);
            let machine = claim.and_then(|claim| cluster.machines.get(&claim.machine));
            UnitAddress {
                tunnel: machine
                    .and_then(|machine| machine.tunnel_of(address))
                    .cloned(),
                other_unit: other.map_or_else(String::new, |other| other.name.to_string()),
                address: address.to_string(),
                machine_id: claim.map_or_else(String::new, |claim| claim.machine.to_string()),
            }
        })
        .collect()
}

/// The hash of the unit file that an unfinished rollout is going to give to a unit.
pub(super) fn next_hash(cluster: &Cluster, unit: &Unit) -> String {
    if cluster.rollouts.is_empty() {
        return String::new();
    }
    let rollout = cluster.rollouts.get(&Rollout::service(&unit.name));
    let next = rollout.and_then(|rollout| rollout.next_version(&unit.name));
    next.filter(|next| *next != unit.hash)
        .map_or_else(String::new, |next| next.to_string())
}

/// Adds the number of machines that run a global unit, or the reason why a unit is pending.
fn add_feasibility(snapshot: &mut Snapshot, name: &UnitName, status: &mut UnitStatus) {
    let (cluster, explainer) = snapshot.explain();
    let machines = cluster.machines.len();
    let refusals = explainer.refusals(name);
    let feasible = machines.saturating_sub(refusals.len());
    if status.global {
        status.scheduled_machines = feasible;
    }
    status.pending_reason = if cluster.leader.is_none() {
        "no leader is elected".to_owned()
    } else if feasible == 0 {
        status.skipped = model::is_skipped(&refusals, machines);
        let reason = model::pending_reason(&refusals, machines);
        match cluster.awaited_machine(name) {
            Some(id) => format!("{reason}, and machine {} is offline", id.short()),
            None => reason,
        }
    } else {
        String::new()
    };
}

/// Explains why a unit stays assigned to its lost machine. Empty if it does not.
fn retention_reason(snapshot: &mut Snapshot, unit: &UnitName, machine: &MachineId) -> String {
    let (cluster, explainer) = snapshot.explain();
    let now = clock::unix_time();
    let Some(retention) = scheduler::retention(cluster, unit.as_str(), machine, now) else {
        return String::new();
    };
    let time_left = |end: std::time::Duration| format_time_span(end.saturating_sub(now).as_secs());
    let reason = match retention {
        Retention::MoveDelay(end) => {
            format!("the unit moves in {} (MoveDelaySec=)", time_left(end))
        }
        Retention::Grace(end) => {
            let time_left = time_left(end);
            format!("the unit moves in {time_left}, because the absence was announced")
        }
        Retention::Sticky => "the unit waits for it (Sticky=)".to_owned(),
        Retention::MassFailure(Some(end)) => {
            let time_left = time_left(end);
            format!("the unit moves in {time_left}, because other lost machines are back")
        }
        Retention::MassFailure(None) => {
            "the unit waits for it, because too many machines were lost at once".to_owned()
        }
    };
    let refusals = explainer.refused_elsewhere(unit, machine);
    let machine = machine.short();
    let remedy = refusals.unwrap_or_else(|| {
        let data = StickyUnit::describe_data(StickyUnit::find(cluster, unit).as_slice());
        let loss = data.map_or_else(String::new, |data| format!(", and leaves {data} behind"));
        format!("\"fleetctl forget {machine}\" moves it now{loss}")
    });
    format!("machine {machine} is lost: {reason}; {remedy}")
}

fn machine_states(cluster: &Cluster, name: &str) -> Vec<MachineUnitState> {
    let states = cluster.unit_states.get(name).into_iter().flatten();
    states
        .map(|(machine, state)| machine_state(cluster, machine, state))
        .collect()
}

fn machine_state(cluster: &Cluster, machine: &MachineId, state: &UnitState) -> MachineUnitState {
    MachineUnitState {
        machine_id: machine.to_string(),
        hash: state.hash.to_string(),
        load: state.load.clone(),
        active: state.active.clone(),
        sub: state.sub.clone(),
        since: state.since,
        current_state: state.current_state.into(),
        starting: state.starting,
        problem: problem(cluster, machine, &state.problem),
        rejected_hash: state
            .rejected_hash
            .map_or_else(String::new, |hash| hash.to_string()),
        crash: state.crash.clone(),
        start_failed: state.start_failed,
        activity: state.activity().into(),
        ending: state.explanation(),
        restarts: state.restarts.into(),
        wait: state.wait.clone(),
        order: state.order.serial,
        order_failure: state.order.failure.clone(),
        start_request: state.start_request,
        health: state
            .health
            .as_ref()
            .map(|health| api_types::v2::UnitHealth {
                status: health.status.into(),
                since: health.since,
                output: health.output.clone(),
                redirect: health.redirect.clone(),
                restarts: health.restarts.into(),
                failed_checks: health.failed_checks.clone(),
            }),
    }
}

/// Adds a remedy to the problem of a unit on a machine if it needs a unit of another machine.
fn problem(cluster: &Cluster, machine: &MachineId, problem: &str) -> String {
    match unit_on_another_machine(cluster, machine, problem) {
        Some((unit, its_machine)) => format!(
            "{problem} {unit} runs on machine {}: add MachineOf={unit} to the [X-Fleet] section, or remove the dependency",
            its_machine.short()
        ),
        None => problem.to_owned(),
    }
}

/// The unit that systemd has not found on a machine, if another machine has it. systemd knows only the
/// units of its own machine, for example for `Requires=`.
fn unit_on_another_machine<'a>(
    cluster: &'a Cluster,
    machine: &MachineId,
    problem: &'a str,
) -> Option<(&'a str, &'a MachineId)> {
    // the message of org.freedesktop.systemd1.NoSuchUnit
    let (before, _) = problem.split_once(" not found.")?;
    let (_, unit) = before.rsplit_once("Unit ")?;
    let its_machine = cluster.targets.get(unit)?;
    (its_machine != machine).then_some((unit, its_machine))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_missing_unit_may_run_on_another_machine() {
        let (here, there) = (
            MachineId::parse("m1").unwrap(),
            MachineId::parse("m2").unwrap(),
        );
        let mut cluster = Cluster::default();
        let db = UnitName::parse("db.service").unwrap();
        cluster.targets.insert(db, there.clone());
        let find = |machine, problem| unit_on_another_machine(&cluster, machine, problem);
        let problem = "start failed: Unit db.service not found.";
        assert_eq!(find(&here, problem), Some(("db.service", &there)));
        assert_eq!(find(&there, problem), None);
        assert_eq!(
            find(&here, "start failed: Unit nosuch.service not found."),
            None
        );
        assert_eq!(find(&here, "start failed: executable not found"), None);
    }
}
