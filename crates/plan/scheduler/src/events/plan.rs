//! Events about the changes of a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::event::{Event, EventKind};
use model::{Assignment, Change, Cluster, Losses, LostMachine, MachineId, format_time_span};

use crate::Plan;

/// The events about the changes of a plan.
///
/// Each change is written in one transaction with its events, so that neither exists without the
/// other. The events of a change are derived on demand, since a plan may have very many changes.
#[derive(Debug)]
pub struct PlanEvents<'a> {
    cluster: &'a Cluster,
    plan: &'a Plan,
    /// Maps the index of the first move off a lost machine to the index of its later `MarkLost`.
    losses_by_first_move: BTreeMap<usize, Vec<usize>>,
    /// The indices of these `MarkLost` changes, which must not record their events again.
    recorded_early: BTreeSet<usize>,
    /// The event that a mass failure begins or ends, with the index of the change that causes it.
    mass_failure: Option<(usize, Event)>,
}

impl<'a> PlanEvents<'a> {
    /// Prepares the events of a plan for this cluster.
    ///
    /// A machine is reported as lost with the first unit that is moved off it, even if the plan
    /// records the loss later. If change 0 moves `web` off m1 and change 5 marks m1 as lost, change
    /// 0 has the events "m1 lost" and "web moved", in that order.
    pub fn new(cluster: &'a Cluster, plan: &'a Plan) -> Self {
        let mut losses_by_first_move: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (first_move, mark_lost) in moves_before_mark_lost(plan) {
            losses_by_first_move
                .entry(first_move)
                .or_default()
                .push(mark_lost);
        }
        PlanEvents {
            cluster,
            plan,
            recorded_early: losses_by_first_move.values().flatten().copied().collect(),
            losses_by_first_move,
            mass_failure: mass_failure_event(cluster, plan),
        }
    }

    /// The events to record with the change at this index of [`Plan::changes`].
    pub fn for_change(&self, index: usize) -> Vec<Event> {
        let mut indices = self
            .losses_by_first_move
            .get(&index)
            .cloned()
            .unwrap_or_default();
        if !self.recorded_early.contains(&index) {
            indices.push(index);
        }
        let changes = indices.iter().filter_map(|&at| self.plan.changes.get(at));
        let mut events: Vec<Event> = changes
            .flat_map(|change| {
                [
                    change_event(self.cluster, change),
                    data_event(self.cluster, change),
                ]
            })
            .flatten()
            .collect();
        if let Some((at, event)) = &self.mass_failure
            && *at == index
        {
            events.push(event.clone());
        }
        events
    }
}

/// The first change that moves a unit off each lost machine and the later change that marks the
/// machine as lost, as pairs of indices.
fn moves_before_mark_lost(plan: &Plan) -> Vec<(usize, usize)> {
    let mut mark_lost: BTreeMap<&MachineId, usize> = BTreeMap::new();
    for (index, change) in plan.changes.iter().enumerate() {
        if let Change::MarkLost { machine, .. } = change {
            mark_lost.insert(machine, index);
        }
    }
    let mut pairs = Vec::new();
    for (index, change) in plan.changes.iter().enumerate() {
        if mark_lost.is_empty() {
            break;
        }
        let (Change::Move { from, .. } | Change::Unassign { machine: from, .. }) = change else {
            continue;
        };
        if let Some(marked_at) = mark_lost.remove(from)
            && index < marked_at
        {
            pairs.push((index, marked_at));
        }
    }
    pairs
}

fn change_event(cluster: &Cluster, change: &Change) -> Option<Event> {
    match change {
        // no events for templates, which only follow the units that refer to them
        Change::Assign { unit, .. } | Change::Unassign { unit, .. } if unit.is_template() => None,
        Change::Assign {
            unit,
            machine,
            assignment,
            ..
        } => {
            let assignments = cluster.schedule.get(machine);
            let previous = assignments.and_then(|assignments| assignments.get(unit));
            let event = assignment_event(previous, assignment)?;
            Some(event.for_unit(unit).on_machine(machine))
        }
        Change::Move {
            unit,
            from,
            to,
            reason,
            ..
        } => {
            let event = Event::new(EventKind::Moved)
                .for_unit(unit)
                .on_machine(to)
                .with_reason(reason.to_string());
            Some(Event {
                from_machine: Some(from.clone()),
                ..event
            })
        }
        Change::Unassign {
            unit,
            machine,
            reason,
            ..
        } => Some(
            Event::new(EventKind::Unscheduled)
                .for_unit(unit)
                .on_machine(machine)
                .with_reason(reason.to_string()),
        ),
        Change::MarkLost { machine, record } => lost_event(cluster, machine, record),
        Change::ClearLost { machine } => returned_or_forgotten_event(cluster, machine),
        Change::CountLosses { machine, losses } => stability_event(cluster, machine, *losses),
        Change::ConfirmSchedule { machine, .. } => joined_event(cluster, machine),
        Change::ClearTarget { .. }
        | Change::DeleteSchedule { .. }
        | Change::FinishMoveRequest { .. }
        | Change::FinishDestroy { .. }
        | Change::DeleteAssignment { .. }
        | Change::RecordReschedule { .. }
        | Change::RecordRanOn { .. }
        | Change::ClearReschedule { .. }
        | Change::DeleteFile { .. } => None,
    }
}

/// The event that a unit comes to a machine although another one has its latest data.
fn data_event(cluster: &Cluster, change: &Change) -> Option<Event> {
    let (unit, to) = match change {
        Change::Move { unit, to, .. } => (unit, to),
        Change::Assign { unit, machine, .. } if !cluster.targets.contains_key(unit) => {
            (unit, machine)
        }
        _ => return None,
    };
    let requirements = cluster.units.get(unit)?.requirements.as_ref()?;
    let is_common = requirements.volumes.as_ref()?.is_common_to_instances;
    let left = requirements.local_volumes().iter().filter_map(|name| {
        // a managed volume follows its unit
        if cluster.volumes.managed(name).is_some() {
            return None;
        }
        let machines_with_data = match change {
            Change::Move { from, .. } => vec![from],
            // the last user may have been another instance of the template
            _ if is_common => return None,
            _ => cluster.volumes.last_used_on(name),
        };
        if machines_with_data.contains(&to) {
            return None;
        }
        let machine = machines_with_data.first()?;
        Some(format!("{name} stays on machine {}", machine.short()))
    });
    let left = Vec::from_iter(left).join(", ");
    let event = Event::new(EventKind::DataLeftBehind).for_unit(unit);
    (!left.is_empty()).then(|| event.on_machine(to).with_reason(left))
}

/// Returns the event for a new or changed assignment. None if only the order has changed: its
/// request and its effect have events of their own.
fn assignment_event(previous: Option<&Assignment>, assignment: &Assignment) -> Option<Event> {
    let desired = assignment.desired;
    Some(match previous {
        None => Event::new(EventKind::Scheduled).with_reason(format!("desired state is {desired}")),
        Some(previous) if previous.hash != assignment.hash => {
            Event::new(EventKind::Updated).with_reason("new unit file")
        }
        Some(previous) if previous.desired == desired && previous.order != assignment.order => {
            return None;
        }
        Some(previous) => Event::new(EventKind::Updated).with_reason(format!(
            "desired state changed from {} to {desired}",
            previous.desired
        )),
    })
}

/// The event that a machine is lost or leaving. None if the change only updates the record.
fn lost_event(cluster: &Cluster, machine: &MachineId, record: &LostMachine) -> Option<Event> {
    if cluster.lost_machines.contains_key(machine) {
        return None;
    }
    let kind = if record.announced {
        EventKind::MachineLeaving
    } else {
        EventKind::MachineLost
    };
    let grace = describe_grace(cluster, machine, record);
    let reason = if record.announced {
        grace.unwrap_or_else(|| "its units are moved to other machines".to_owned())
    } else if let Some(grace) = grace {
        format!("lease expired; {grace}")
    } else if record.mass_failure {
        "lease expired, together with many others".to_owned()
    } else {
        "lease expired".to_owned()
    };
    Some(Event::new(kind).on_machine(machine).with_reason(reason))
}

/// How long the units stay assigned to the machine; none without a grace period.
fn describe_grace(cluster: &Cluster, machine: &MachineId, record: &LostMachine) -> Option<String> {
    let grace = cluster.cordons.get(machine)?.grace;
    if grace.is_zero() || cluster.forgotten_machines.contains(machine) {
        return None;
    }
    let time_span = format_time_span(grace.as_secs());
    let end = format_time_of_day(record.since.saturating_add(grace));
    Some(format!(
        "its units stay assigned for {time_span}, until {end}"
    ))
}

/// Formats the time of day of a time since the Unix epoch.
fn format_time_of_day(time: Duration) -> String {
    let seconds = time.as_secs();
    let (hour, minute, second) = (seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{hour:02}:{minute:02}:{second:02} UTC")
}

/// The event that a lost machine has returned or was forgotten. None if the record was merely not
/// needed any more.
fn returned_or_forgotten_event(cluster: &Cluster, machine: &MachineId) -> Option<Event> {
    if cluster.machines.contains_key(machine) {
        return Some(Event::new(EventKind::MachineReturned).on_machine(machine));
    }
    let is_forgotten = cluster.forgotten_machines.contains(machine);
    is_forgotten.then(|| {
        Event::new(EventKind::MachineForgotten)
            .on_machine(machine)
            .with_reason("forgotten by an operator")
    })
}

/// The event that a machine has become unstable, or is stable again.
fn stability_event(
    cluster: &Cluster,
    machine: &MachineId,
    losses: Option<Losses>,
) -> Option<Event> {
    let was_unstable = cluster
        .losses
        .get(machine)
        .is_some_and(|losses| losses.are_many());
    let period = format_time_span(Losses::PERIOD.as_secs());
    let event = match losses.filter(|losses| losses.are_many()) {
        Some(Losses { count, .. }) if !was_unstable => Event::new(EventKind::MachineUnstable).with_reason(format!(
            "lost {count} times within minutes; other machines get the new units until it has not been lost for {period}"
        )),
        None if was_unstable && cluster.machines.contains_key(machine) => {
            Event::new(EventKind::MachineStable).with_reason(format!("not lost for {period}"))
        }
        _ => return None,
    };
    Some(event.on_machine(machine))
}

/// The event that a machine has joined. None if it was lost: its return is a separate change.
fn joined_event(cluster: &Cluster, machine: &MachineId) -> Option<Event> {
    if cluster.lost_machines.contains_key(machine) {
        return None;
    }
    let event = if cluster.scheduled_generations.contains_key(machine) {
        Event::new(EventKind::MachineReturned)
            .with_reason("registered again before its absence was noticed")
    } else {
        Event::new(EventKind::MachineJoined)
    };
    Some(event.on_machine(machine))
}

/// The event that a mass failure begins or ends, with the index of the change that causes it.
///
/// The event is derived from the records, so that it is recorded once even if only a part of the
/// plan is committed.
fn mass_failure_event(cluster: &Cluster, plan: &Plan) -> Option<(usize, Event)> {
    let recorded = cluster.lost_machines.iter();
    let mut machines: BTreeSet<&MachineId> = recorded
        .filter(|(_, record)| record.mass_failure)
        .map(|(machine, _)| machine)
        .collect();
    let had_mass_failure = !machines.is_empty();
    for (index, change) in plan.changes.iter().enumerate() {
        match change {
            Change::MarkLost { machine, record } if record.mass_failure => machines.insert(machine),
            Change::MarkLost { machine, .. } | Change::ClearLost { machine } => {
                machines.remove(machine)
            }
            _ => continue,
        };
        let has_mass_failure = !machines.is_empty();
        if had_mass_failure && !has_mass_failure {
            return Some((index, mass_failure_ended()));
        }
        if !had_mass_failure && has_mass_failure {
            return Some((index, mass_failure_began(plan)));
        }
    }
    None
}

fn mass_failure_began(plan: &Plan) -> Event {
    let is_lost =
        |change: &&Change| matches!(change, Change::MarkLost { record, .. } if record.mass_failure);
    let lost = plan.changes.iter().filter(is_lost).count();
    Event::new(EventKind::MassFailure).with_reason(format!(
        "too many machines are lost or unresponsive at once, {lost} of them lost so far: their \
         units stay assigned until enough machines return or are forgotten"
    ))
}

fn mass_failure_ended() -> Event {
    Event::new(EventKind::MassFailureOver)
        .with_reason("enough machines have returned, were forgotten or had announced their absence")
}
