//! Follows a drain. The scheduler moves the units for as long as the cordon asks for it.

use std::collections::BTreeMap;
use std::time::Duration;

use model::operation::{Action, Edit, Kind, Operation, Step, Write};
use model::volume::VolumeMode;
use model::{Cluster, Cordon, Event, MachineId, Progress, Unit};
use unitfile::UnitName;

use crate::observe::{Observer, Verdict};

/// Time for a program to find that its new machine lacks something.
const TRIAL_TIME: Duration = Duration::from_secs(5);

/// How long a program may take to bind a port on which another unit listens. Until then, that unit
/// answers its checks.
const BIND_TIME: Duration = Duration::from_secs(60);

/// Judges a unit that leaves the machine `from`. It has not arrived while it is on another drained
/// machine, or while its data depends on `from`.
pub(super) fn judge(observer: &mut Observer<'_>, from: &str, unit: &Unit) -> Verdict {
    let cluster = observer.cluster;
    let target = cluster.targets.get(&unit.name);
    if target
        .is_some_and(|machine| machine.as_str() == from || drain_of(cluster, machine).is_some())
    {
        return Verdict::Unsettled;
    }
    let settle_time = target.map_or(Duration::ZERO, |to| trial_time(cluster, unit, from, to));
    match observer.judge_arrival(unit, settle_time) {
        Verdict::Healthy
            if !unit.may_be_global()
                && (lingers(observer, from, &unit.name) || awaits_data(observer, from, unit)) =>
        {
            Verdict::Unsettled
        }
        verdict => verdict,
    }
}

/// How long a unit must run on its new machine. If the scheduler doubts that the unit works there,
/// it notes `from` in `ran/<unit>`, and may send the unit back after a failure. A unit without that
/// note needs no trial.
fn trial_time(cluster: &Cluster, unit: &Unit, from: &str, to: &MachineId) -> Duration {
    let listeners = |port| {
        let subjects = cluster.conditions.get(to).into_iter().flatten();
        Vec::from_iter(subjects.filter_map(|(subject, _)| subject.listener_on(port)))
    };
    let mut ports = unit
        .requirements
        .iter()
        .flat_map(|requirements| &requirements.ports);
    let awaits_port = ports.any(|port| {
        let listeners = listeners(port.number);
        !listeners.is_empty() && !listeners.contains(&unit.name.as_str())
    });
    let ran_on = cluster.ran_on.get(&unit.name).into_iter();
    let may_return = ran_on
        .flat_map(|record| &record.machines)
        .any(|id| id.as_str() == from);
    match (may_return, awaits_port) {
        (true, true) => BIND_TIME,
        (true, false) => TRIAL_TIME,
        (false, _) => Duration::ZERO,
    }
}

/// Whether the unit's data still depends on `from`.
///
/// That is the case while `from` holds a volume. After the volume has moved to m2, `from` may still
/// have the only recent replica. The drain then waits for the replica on m3, unless m3 is offline
/// or reports a problem.
fn awaits_data(observer: &Observer<'_>, from: &str, unit: &Unit) -> bool {
    let (cluster, records) = (observer.cluster, &observer.cluster.volumes);
    let Some(volumes) = unit
        .requirements
        .as_ref()
        .and_then(|requirements| requirements.managed_volumes())
    else {
        return false;
    };
    volumes.names.iter().any(|name| {
        let Some(record) = records.managed(name).filter(|record| !record.lost) else {
            return false;
        };
        let VolumeMode::Replicate { max_loss, .. } = volumes.mode else {
            return record.machine.as_str() == from;
        };
        let can_catch_up = |id: &MachineId| {
            let replica = records
                .replicas
                .get(name)
                .and_then(|replicas| replicas.get(id));
            id.as_str() != from
                && cluster.machines.contains_key(id)
                && replica.is_none_or(|replica| replica.problem.is_empty())
        };
        let recent = records.successors(name, max_loss, observer.now());
        let is_protected = recent.iter().any(|id| id.as_str() != from);
        record.machine.as_str() == from
            || (!is_protected && record.replicas.iter().any(can_catch_up))
    })
}

/// Whether the machine `from` has yet to remove a unit.
pub(super) fn lingers(observer: &Observer<'_>, from: &str, unit: &UnitName) -> bool {
    observer
        .states(unit)
        .any(|(machine, _)| machine.as_str() == from)
}

/// Refuses the open steps of a drain if none of them can succeed. One move may make room for another,
/// so no step is refused before that. Each step comes with its index in the operation.
pub(super) fn give_up(
    observer: &mut Observer<'_>,
    open: &[(usize, &Step)],
) -> Option<Vec<(usize, Step)>> {
    let cluster = observer.cluster;
    let mut by_machine = BTreeMap::<&MachineId, Vec<_>>::new();
    for &(index, step) in open {
        // a step whose unit has no machine to leave may still succeed
        let machine = machine_to_leave(cluster, step)?;
        by_machine.entry(machine).or_default().push((index, step));
    }
    let mut refused = Vec::new();
    for (machine, steps) in by_machine {
        let mut blocked = observer.explainer().drain_blocked(machine);
        let waits = observer.explainer().drain_waits(cluster, machine);
        for (index, step) in steps {
            let reason = match (drain_of(cluster, machine), waits.get(&step.unit)) {
                (None, _) => Some("another client has ended the drain".to_owned()),
                (Some(Cordon { deadline: None, .. }), Some(wait)) => observer
                    .has_waited_for_budget(&step.unit, wait)
                    .then(|| format!("the drain waits for {wait}; --deadline ends the wait")),
                _ => blocked.remove(&step.unit),
            };
            if let Some(reason) = reason {
                refused.push((index, step.clone().with(Progress::Refused, reason)));
            }
        }
    }
    (refused.len() == open.len()).then_some(refused)
}

/// The machine that the unit of an eviction has yet to leave: the step's own machine, or another
/// one that is being drained. `None` for other kinds of steps.
fn machine_to_leave<'a>(cluster: &'a Cluster, step: &Step) -> Option<&'a MachineId> {
    if step.action != Action::Evict {
        return None;
    }
    let machine = cluster.targets.get(&step.unit)?;
    let must_leave = step.machine.as_ref() == Some(machine) || drain_of(cluster, machine).is_some();
    must_leave.then_some(machine)
}

/// Ends the drain of an operation. The machine stays cordoned.
pub(super) fn cancel(cluster: &Cluster, operation: &Operation) -> Option<Edit> {
    if operation.kind != Kind::Drain {
        return None;
    }
    let machine: MachineId = operation.subject.parse().ok()?;
    let cordon = drain_of(cluster, &machine)?;
    let author = operation.cancelled_by.as_ref()?;
    Some(set_pace(&machine, cordon, None, author))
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

/// Sets how many units a drain moves at a time, and removes its deadline. `None` ends the drain.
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
