//! Invariant: no planned stop takes the last ready instance of a service while another one is on its way.
//!
//! The check compares the records after each write, and uses no code of the gate. A leader decides on
//! records that may be late, so only its own writes and what has lasted for [`LAG`] count against it.

use std::collections::BTreeMap;
use std::time::Duration;

use model::rollout::TargetState;
use model::{Activity, Cluster, MachineId, Order, Rollout, Unit};
use tokio::time::Instant;
use unitfile::{Hash, UnitName};

/// Longer than a lease, after which a leader that sees no changes is deposed.
const LAG: Duration = Duration::from_secs(6);

/// The instances of one service.
#[derive(Debug, Default)]
pub(crate) struct LastReady(BTreeMap<UnitName, Instance>);

#[derive(Debug)]
struct Instance {
    assignment: (Option<MachineId>, Hash, Option<Order>),
    status: Status,
    since: Instant,
    /// Whether a planned stop has led to the status.
    was_stopped: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Ready,
    OnItsWay,
    /// It has failed, or its machine is gone.
    Out,
}

impl LastReady {
    /// Takes in the next state of the records. Returns the number of planned stops in it.
    pub(crate) fn check(&mut self, records: &Cluster, service: &str) -> Result<u64, String> {
        let (now, mut stopped) = (Instant::now(), Vec::new());
        let units = records.units.values();
        for unit in units.filter(|it| Rollout::service(&it.name).as_str() == service) {
            let machine = records.targets.get(&unit.name);
            let mut next = Instance {
                assignment: (machine.cloned(), unit.hash, unit.order),
                status: machine.map_or(Status::Out, |it| status(records, unit, it)),
                since: now,
                was_stopped: false,
            };
            match self.0.get(&unit.name) {
                Some(last) if last.status == next.status => {
                    (next.since, next.was_stopped) = (last.since, last.was_stopped);
                }
                Some(last) if last.status == Status::Ready && is_planned(records, last, &next) => {
                    next.was_stopped = true;
                    stopped.push((&unit.name, now - last.since > LAG));
                }
                _ => {}
            }
            self.0.insert(unit.name.clone(), next);
        }
        let is_known = |it: &Instance| it.was_stopped || now - it.since > LAG;
        let is_out = |it: &Instance| it.status != Status::Ready && is_known(it);
        for (unit, _) in stopped.iter().filter(|(_, was_known)| *was_known) {
            // a reboot takes the instances of its machine together
            let machine = &self.0[*unit].assignment.0;
            let is_rebooted = machine.iter().any(|it| is_rebooting(records, it));
            let mut others = self.0.iter().filter(|(name, other)| {
                name != unit && !(is_rebooted && other.assignment.0 == *machine)
            });
            if self.0.values().all(is_out) && others.any(|(_, it)| it.status == Status::OnItsWay) {
                return Err(format!(
                    "a planned stop has taken {unit}, the last ready instance: {:?}",
                    self.0
                ));
            }
        }
        Ok(stopped.len() as u64)
    }
}

fn status(records: &Cluster, unit: &Unit, machine: &MachineId) -> Status {
    if is_rebooting(records, machine) {
        return Status::OnItsWay;
    }
    if !is_present(records, machine) {
        return Status::Out;
    }
    let state = records
        .unit_states
        .get(&unit.name)
        .and_then(|it| it.get(machine));
    let state = state.filter(|state| {
        state.hash == unit.hash && unit.order.is_none_or(|it| it.serial <= state.order.serial)
    });
    let rollout = records.rollouts.get(&Rollout::service(&unit.name));
    let mut targets = rollout.into_iter().flat_map(|it| it.targets_of(&unit.name));
    let is_on_trial = targets.any(|(_, target)| target.state == TargetState::Updating);
    match state.map(model::UnitState::activity) {
        Some(Activity::Running) => Status::Ready,
        Some(Activity::Failed | Activity::Exited | Activity::Stopped) if !is_on_trial => {
            Status::Out
        }
        _ => Status::OnItsWay,
    }
}

/// Whether an instance got another machine, version or order, or a reboot, while its machine is fine.
fn is_planned(records: &Cluster, last: &Instance, next: &Instance) -> bool {
    last.assignment.0.iter().any(|machine| {
        is_present(records, machine)
            && (last.assignment != next.assignment || is_rebooting(records, machine))
    })
}

fn is_present(records: &Cluster, machine: &MachineId) -> bool {
    records.machines.get(machine).is_some_and(|it| !it.leaving)
}

fn is_rebooting(records: &Cluster, machine: &MachineId) -> bool {
    records.reboot.iter().any(|it| it.takes_down(machine))
}
