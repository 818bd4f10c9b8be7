//! Liveness: without faults, the cluster converges to the desired state and stays there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{Change, Cluster, DesiredState, Ending, MachineId, Unit};
use scheduler::{PlanContext, plan};
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

use crate::cluster::SimCluster;
use crate::invariants::find_remains;
use crate::machine::SimMachine;
use crate::rollouts;
use crate::units::{self, Role};

/// The maximum time to converge: a lease, the longest retry delay of a failed order, and the
/// longest delay before a machine registers again.
const TIMEOUT: Duration = Duration::from_secs(180);

impl SimCluster {
    /// Waits until the cluster has converged. It is a violation if this takes longer than
    /// [`TIMEOUT`].
    pub(crate) async fn wait_until_converged(&mut self) {
        let start = Instant::now();
        let (mut last_count, mut last_write) = (0, start);
        while self.trace.violation().is_none() {
            // Count the writes, apart from those with which the leader forgets a machine's losses
            // minutes later. Such a write raises the revision and shortens `losses`, so the sum
            // stays the same.
            let count = self.catch_up().await + self.records().losses.len() as i64;
            if count != last_count {
                (last_count, last_write) = (count, Instant::now());
            }
            // a lease that was not renewed in time may still expire
            let is_quiet = last_write.elapsed() > self.ttl * 2;
            let is_late = start.elapsed() > TIMEOUT;
            // the check computes a whole plan, so it runs only when its result matters
            if is_quiet || is_late {
                let difference = find_difference(self.records(), &self.machines)
                    .or_else(|| self.find_unscheduled_file())
                    .or_else(|| self.find_misplaced_address());
                match difference {
                    None if is_quiet => return self.record_convergence(last_write - start).await,
                    difference if is_late => self.record_timeout(difference),
                    _ => {}
                }
            }
            sleep(Duration::from_secs(1)).await;
            self.check_invariants().await;
        }
    }

    /// A machine has a file of a unit that is not in its schedule.
    fn find_unscheduled_file(&self) -> Option<String> {
        self.machines.iter().find_map(|(id, machine)| {
            let schedule = self.records().schedule.get(id);
            let mut others = self.catalog.names().to_vec();
            others.retain(|unit| schedule.is_none_or(|schedule| !schedule.contains_key(unit)));
            find_remains(machine, &others)
        })
    }

    /// An address is not on exactly those machines that run its unit.
    fn find_misplaced_address(&self) -> Option<String> {
        self.catalog.names().iter().find_map(|unit| {
            let ip = units::address_of(unit.as_str())?;
            let mut expected = Vec::from_iter(self.machines.keys().cloned());
            expected.retain(|id| self.machines[id].running().contains_key(unit));
            let found = self.addresses.machines_with(ip);
            (found != expected)
                .then(|| format!("{unit} runs on {expected:?}, {ip} is on {found:?}"))
        })
    }

    async fn record_convergence(&mut self, time: Duration) {
        self.stats.slowest_convergence = self.stats.slowest_convergence.max(time);
        self.trace.log(format_args!("converged after {time:?}"));
        self.check_invariants().await;
    }

    fn record_timeout(&self, difference: Option<String>) {
        let reason = difference.unwrap_or_else(|| "records are still being written".to_owned());
        self.trace.record_violation(format_args!(
            "not converged {TIMEOUT:?} after the last fault: {reason}"
        ));
    }
}

/// Finds a difference between desired and actual state.
fn find_difference(
    cluster: &Cluster,
    machines: &BTreeMap<MachineId, SimMachine>,
) -> Option<String> {
    find_unregistered_machine(cluster, machines)
        .or_else(|| find_pending_change(cluster))
        .or_else(|| find_unexpected_unit(cluster, machines))
        .or_else(|| {
            machines
                .values()
                .find_map(|machine| find_schedule_difference(cluster, machine))
        })
        .or_else(|| rollouts::find_difference(cluster))
        .or_else(|| {
            cluster
                .units
                .values()
                .filter(|unit| !unit.name.is_template())
                .find_map(|unit| find_unit_difference(cluster, machines, unit))
        })
}

fn find_unregistered_machine(
    cluster: &Cluster,
    machines: &BTreeMap<MachineId, SimMachine>,
) -> Option<String> {
    machines.iter().find_map(|(id, machine)| {
        let registered = cluster.machines.get(id).map(|it| &it.address);
        let expected = &machine.address;
        (registered != Some(expected))
            .then(|| format!("{id} has {expected:?}, and has registered {registered:?}"))
    })
}

/// Finds a schedule with the wrong template, or with an outdated start request.
fn find_schedule_difference(cluster: &Cluster, machine: &SimMachine) -> Option<String> {
    let id = &machine.id;
    let schedule = cluster.schedule.get(id)?;
    let is_needed = schedule.keys().any(|it| units::needs_template(it.as_str()));
    let template = cluster.units.get(units::TEMPLATE);
    let expected = template.filter(|_| is_needed);
    let assigned = schedule.get(units::TEMPLATE);
    if assigned.map(|it| it.hash) != expected.map(|it| it.hash) {
        return Some(format!("{id} has the template {assigned:?}"));
    }
    schedule.iter().find_map(|(name, assignment)| {
        let requested = cluster.units.get(name)?.start_request;
        (assignment.start_request != requested)
            .then(|| format!("{id} has {name} as {assignment:?}"))
    })
}

/// A new plan would change something, or leaves a unit pending that fits on a machine.
fn find_pending_change(cluster: &Cluster) -> Option<String> {
    let latest_loss = cluster
        .lost_machines
        .values()
        .map(|lost| lost.since)
        .max()
        .unwrap_or_default();
    let context = PlanContext {
        now: latest_loss,
        ..PlanContext::default()
    };
    let new_plan = plan(cluster, &context);
    let moves_units = |change: &&Change| {
        !matches!(
            change,
            Change::MarkLost { .. } | Change::ClearLost { .. } | Change::CountLosses { .. }
        )
    };
    if let Some(change) = new_plan.changes.iter().find(moves_units) {
        return Some(format!("the leader has not committed {change:?}"));
    }
    let pending = new_plan
        .pending
        .iter()
        .find(|unit| units::always_fits(unit.as_str()))?;
    Some(format!("{pending} is pending, but fits on a machine"))
}

/// A machine runs a unit that is not in its schedule.
fn find_unexpected_unit(
    cluster: &Cluster,
    machines: &BTreeMap<MachineId, SimMachine>,
) -> Option<String> {
    let is_scheduled = |machine: &MachineId, unit: &UnitName| {
        let assignments = cluster.schedule.get(machine);
        let assignment = assignments.and_then(|assignments| assignments.get(unit));
        let is_activated = units::role(unit.as_str()) == Role::Activated;
        assignment.is_some_and(|it| it.desired == DesiredState::Launched || is_activated)
    };
    machines.iter().find_map(|(id, machine)| {
        let unexpected = machine
            .running()
            .into_keys()
            .find(|unit| !is_scheduled(id, unit))?;
        Some(format!("{unexpected} runs on {id}, but is not scheduled"))
    })
}

/// A unit that does not have its desired state.
fn find_unit_difference(
    cluster: &Cluster,
    machines: &BTreeMap<MachineId, SimMachine>,
    unit: &Unit,
) -> Option<String> {
    let name = &unit.name;
    let assigned: BTreeSet<&MachineId> = cluster
        .schedule
        .iter()
        .filter(|(_, assignments)| assignments.contains_key(name))
        .map(|(machine, _)| machine)
        .collect();
    if unit.desired == DesiredState::Inactive {
        let machine = assigned.first()?;
        return Some(format!("{name} is inactive, but assigned to {machine}"));
    }
    if units::is_global(name.as_str()) && assigned.len() < machines.len() {
        return Some(format!("{name} is global, but only on {assigned:?}"));
    }
    assigned
        .into_iter()
        .find_map(|id| find_state_difference(cluster, machines.get(id)?, unit))
}

/// A machine that reports or runs something else than the desired state of a unit.
fn find_state_difference(cluster: &Cluster, machine: &SimMachine, unit: &Unit) -> Option<String> {
    let (name, id) = (&unit.name, &machine.id);
    let states = cluster.unit_states.get(name);
    let Some(reported) = states.and_then(|states| states.get(id)) else {
        return Some(format!("{id} has not reported the state of {name}"));
    };
    if reported.hash != unit.hash || reported.current_state != unit.desired || reported.starting {
        return Some(format!("{id} reports {reported:?}, expected {unit:?}"));
    }
    let expected_text = cluster
        .files
        .get(&unit.hash)
        .map(|record| record.file.to_string());
    let running_text = machine.systemd().running_text(name);
    let is_running = running_text.is_some() && reported.active == "active";
    let is_running = is_running && running_text == expected_text;
    let is_down = running_text.is_none() && !reported.active_state().is_up();
    let is_database_launched = || {
        let database = cluster
            .units
            .get(units::database_of(name.as_str()).as_str());
        database.is_some_and(|it| it.desired == DesiredState::Launched)
    };
    let is_as_desired = match (unit.desired, units::role(name.as_str())) {
        (DesiredState::Launched, Role::Job) => is_down && reported.ending == Some(Ending::Finished),
        // an operator has stopped the database, or has never started it
        (DesiredState::Launched, Role::Dependent) if !is_database_launched() => {
            is_running || is_down
        }
        (DesiredState::Launched, _) => is_running,
        (_, Role::Activated) => is_running || is_down,
        _ => is_down,
    };
    (!is_as_desired)
        .then(|| format!("{name} on {id} runs {running_text:?}, {reported:?}; expected {unit:?}"))
}
