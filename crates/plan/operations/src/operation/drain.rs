//! Follows a drain. The scheduler moves the units for as long as the cordon asks for it.

use std::collections::BTreeMap;
use std::time::Duration;

use model::operation::{Action, Edit, Kind, Operation, Step, Write};
use model::{Cluster, Cordon, Event, MachineId, Progress, Unit};
use unitfile::UnitName;

use crate::observe::{Observer, Verdict};

/// Time for a program to find that its port is taken. Until then, the other unit answers its checks.
const BIND_TIME: Duration = Duration::from_secs(5);

/// Judges a unit that leaves the machine `from`. It has not arrived while it is on another drained
/// machine.
pub(super) fn judge(observer: &mut Observer<'_>, from: &str, unit: &Unit) -> Verdict {
    let cluster = observer.cluster;
    let target = cluster.targets.get(&unit.name);
    if target
        .is_some_and(|machine| machine.as_str() == from || drain_of(cluster, machine).is_some())
    {
        return Verdict::Unsettled;
    }
    let settle_time = match target {
        Some(machine) if shares_port(cluster, unit, machine) => BIND_TIME,
        _ => Duration::ZERO,
    };
    match observer.judge_arrival(unit, settle_time) {
        Verdict::Healthy if !unit.is_global(false) && lingers(observer, from, &unit.name) => {
            Verdict::Unsettled
        }
        verdict => verdict,
    }
}

fn shares_port(cluster: &Cluster, unit: &Unit, machine: &MachineId) -> bool {
    let mut ports = unit
        .requirements
        .iter()
        .flat_map(|requirements| &requirements.ports);
    ports.any(|port| {
        let scheduled = cluster.schedule.get(machine).into_iter().flatten();
        scheduled
            .filter(|(name, _)| **name != unit.name)
            .filter_map(|(name, _)| cluster.units.get(name)?.requirements.as_ref())
            .any(|other| {
                other
                    .ports
                    .iter()
                    .any(|theirs| theirs.number == port.number)
            })
    })
}

/// Whether the machine `from` has yet to remove a unit.
pub(super) fn lingers(observer: &Observer<'_>, from: &str, unit: &UnitName) -> bool {
    observer
        .states(unit)
        .any(|(machine, _)| machine.as_str() == from)
}

/// Refuses the open steps of a drain if none of them can succeed. One move may make room for another,
/// so no step is refused before that.
pub(super) fn give_up(
    observer: &mut Observer<'_>,
    open: &[(usize, &Step)],
) -> Option<Vec<(usize, Step)>> {
    let cluster = observer.cluster;
    let mut by_machine = BTreeMap::<&MachineId, Vec<_>>::new();
    for &(index, step) in open {
        let stays = |machine: &&MachineId| {
            step.machine.as_ref() == Some(*machine) || drain_of(cluster, machine).is_some()
        };
        let machine = cluster
            .targets
            .get(&step.unit)
            .filter(|_| step.action == Action::Evict);
        by_machine
            .entry(machine.filter(stays)?)
            .or_default()
            .push((index, step));
    }
    let mut refused = Vec::new();
    for (machine, steps) in by_machine {
        let mut blocked = observer.explainer().drain_blocked(machine);
        let waits = observer.explainer().drain_waits(cluster, machine);
        for (index, step) in steps {
            let reason = match (drain_of(cluster, machine), waits.get(&step.unit)) {
                (None, _) => Some("another client has ended the drain".to_owned()),
                (Some(Cordon { deadline: None, .. }), Some(wait)) => observer
                    .has_waited_at_gate(&step.unit, wait)
                    .then(|| format!("the drain waits for {wait}; --deadline ends the wait")),
                _ => blocked.remove(&step.unit),
            };
            refused
                .extend(reason.map(|reason| (index, step.clone().with(Progress::Refused, reason))));
        }
    }
    (refused.len() == open.len()).then_some(refused)
}

/// Ends the drain of an operation. The machine stays cordoned.
pub(super) fn cancel(cluster: &Cluster, operation: &Operation) -> Option<Edit> {
    let machine = operation
        .subject
        .parse()
        .ok()
        .filter(|_| operation.kind == Kind::Drain)?;
    Some(set_pace(
        &machine,
        drain_of(cluster, &machine)?,
        None,
        operation.cancelled_by.as_ref()?,
    ))
}

/// Lets the drains that have reached their deadlines move all remaining units at once.
pub(super) fn hasten_overdue(observer: &mut Observer<'_>) -> Vec<Write> {
    let cordons = observer.cluster.cordons.iter();
    cordons
        .filter(|(_, cordon)| {
            cordon
                .deadline
                .is_some_and(|deadline| observer.has_come(deadline))
        })
        .map(|(machine, cordon)| set_pace(machine, cordon, Some(u32::MAX), "its deadline").into())
        .collect()
}

fn set_pace(machine: &MachineId, cordon: &Cordon, drain: Option<u32>, author: &str) -> Edit {
    let cordon = Cordon {
        drain,
        deadline: None,
        ..cordon.clone()
    };
    Edit {
        events: vec![Event::of_cordon(machine, Some(&cordon), author)],
        cordons: [(machine.clone(), Some(cordon))].into(),
        ..Edit::default()
    }
}

fn drain_of<'a>(cluster: &'a Cluster, machine: &MachineId) -> Option<&'a Cordon> {
    cluster
        .cordons
        .get(machine)
        .filter(|cordon| cordon.drain.is_some())
}
