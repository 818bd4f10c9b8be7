//! Properties that hold for the plan of every cluster, however odd its records are.

use std::collections::BTreeSet;

use model::Change;
use model::event::EventKind;
use model::{Cluster, DesiredState, MachineId, RecordChange, Requirements, glob};
use proptest::prelude::*;
use scheduler::{Explainer, Plan, PlanEvents, Rebalance, plan, rebalance};
use unitfile::UnitName;

use crate::support::random::{
    Lines, NAME, cluster, config, incident, machines, settled, text, units,
};
use test_cluster::TestCluster;

/// Anything that may change how many machines count as lost.
fn outage() -> impl Strategy<Value = String> {
    prop_oneof![
        3 => text("lose m[a-e]"),
        2 => text("machine m[a-e] zone=1"),
        1 => text("leaving m[a-e]"),
        2 => text("grace m[a-e] [1-9]0"),
        1 => text("uncordon m[a-e]"),
        2 => text("unresponsive( m[a-e]){0,2}"),
        1 => text("forget m[a-e]"),
        2 => text("advance [1-9]{1,2}"),
    ]
}

/// Commits the first `changes` changes of a plan. Checks that the start and the end of a mass failure
/// are each reported once, and returns whether one is going on.
fn carry_out(
    test: &mut TestCluster,
    changes: usize,
    mut mass_failure: bool,
) -> Result<bool, TestCaseError> {
    let mut planned = plan(&test.cluster, &test.context);
    let plan_events = PlanEvents::new(&test.cluster, &planned);
    let done = planned.changes.len().min(changes);
    let events = (0..done).flat_map(|change| plan_events.for_change(change));
    for event in events {
        let now = match event.kind {
            EventKind::MassFailure => true,
            EventKind::MassFailureOver => false,
            _ => continue,
        };
        prop_assert_ne!(now, mass_failure, "{} is reported twice", event.kind);
        mass_failure = now;
    }
    if done == planned.changes.len() {
        prop_assert_eq!(mass_failure, planned.mass_failure);
    }
    planned.changes.truncate(done);
    test.commit(&planned);
    Ok(mass_failure)
}

/// A settled cluster in which an operator cordons or drains machines.
fn cordoned(replaces: bool) -> impl Strategy<Value = TestCluster> {
    let order = prop_oneof![text("cordon m[a-d]"), text("drain m[a-d] [1-9]")];
    let orders = prop::collection::vec(order, 1..4);
    (settled(replaces), orders).prop_map(|(mut test, orders)| {
        for order in orders {
            test.line(&order);
        }
        test
    })
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn planning_the_result_again_changes_nothing(test in settled(true)) {
        prop_assert_eq!(plan(&test.cluster, &test.context).changes, vec![]);
    }

    #[test]
    fn drains_leave_no_unit_without_a_machine(mut test in cordoned(false)) {
        let before = test.cluster.targets.clone();
        for _ in 0..3 {
            let planned = plan(&test.cluster, &test.context);
            test.commit(&planned);
        }
        for unit in before.keys() {
            prop_assert!(test.cluster.targets.contains_key(unit), "{unit} has no machine");
        }
    }

    #[test]
    fn drains_follow_all_rules_and_use_no_cordoned_machine(mut test in cordoned(true)) {
        for _ in 0..3 {
            let planned = plan(&test.cluster, &test.context);
            for change in &planned.changes {
                let came = match change {
                    Change::Assign { machine, global: false, unit, .. } => Some((machine, unit)),
                    Change::Move { to, unit, .. } => Some((to, unit)),
                    _ => None,
                };
                let stayed = |(machine, unit): &(&MachineId, &UnitName)| {
                    test.cluster.schedule.get(*machine).is_some_and(|rows| rows.contains_key(*unit))
                };
                let came = came.filter(|came| !stayed(came));
                prop_assert!(!came.is_some_and(|(machine, _)| test.cluster.cordons.contains_key(machine)), "{change:?}");
            }
            test.commit(&planned);
            check_schedule(&test.cluster)?;
        }
    }

    #[test]
    fn rebalancing_follows_all_rules_and_moves_no_unit_twice(mut test in settled(false)) {
        let Rebalance { moves, .. } = rebalance(&test.cluster, 100, &test.context);
        let units: BTreeSet<&UnitName> = moves.iter().map(|(unit, ..)| unit).collect();
        prop_assert_eq!(units.len(), moves.len());
        for (unit, _, to) in moves {
            test.line(&format!("move {unit} {to}"));
            let planned = plan(&test.cluster, &test.context);
            test.commit(&planned);
            prop_assert_eq!(&test.cluster.targets[&unit], &to);
        }
        check_schedule(&test.cluster)?;
    }

    #[test]
    fn start_and_end_of_a_mass_failure_are_reported_once(
        units in units(false),
        outages in prop::collection::vec((outage(), prop_oneof![Just(usize::MAX), 0..4usize]), 1..24),
    ) {
        let mut test = TestCluster::default();
        let all_machines: Lines = ["ma", "mb", "mc", "md", "me"].map(|id| format!("machine {id}")).into();
        all_machines.iter().chain(&units).for_each(|line| drop(test.line(line)));
        let mut mass_failure = carry_out(&mut test, usize::MAX, false)?;
        for (outage, changes) in outages {
            test.line(&outage);
            mass_failure = carry_out(&mut test, changes, mass_failure)?;
        }
        test.line("unresponsive");
        all_machines.iter().for_each(|line| drop(test.line(line)));
        prop_assert!(!carry_out(&mut test, usize::MAX, mass_failure)?);
    }

    #[test]
    fn machines_refuse_exactly_when_a_rule_fails(test in cordoned(true)) {
        let cluster = &test.cluster;
        let explainer = Explainer::new(cluster, &test.context);
        for unit in cluster.units.keys() {
            let refusing: Vec<MachineId> = explainer.refusals(unit).into_iter().map(|(machine, _)| machine).collect();
            for (machine, refusals) in explainer.all_refusals(unit) {
                let is_assigned = cluster.schedule.get(&machine).is_some_and(|rows| rows.contains_key(unit));
                prop_assert!(is_assigned || refusals.is_empty() != refusing.contains(&machine), "{unit} on {machine}");
            }
        }
    }

    #[test]
    fn no_record_is_changed_twice(test in cluster(true)) {
        let changes = plan(&test.cluster, &test.context).changes;
        let events = changes.iter().flat_map(Change::record_changes);
        let mut records: Vec<String> = events.map(record).collect();
        let all = records.len();
        records.sort();
        records.dedup();
        prop_assert_eq!(records.len(), all);
    }

    #[test]
    fn every_placement_follows_all_rules(test in settled(true)) {
        check_schedule(&test.cluster)?;
    }

    #[test]
    fn units_with_lost_records_are_left_alone(
        mut test in settled(true),
        incidents in prop::collection::vec(incident(), 0..6),
        lost in NAME,
    ) {
        test.line(&format!("lose-record {lost}"));
        let others = incidents.iter().filter(|line| !line.contains(&lost));
        others.for_each(|line| drop(test.line(line)));
        let changes = plan(&test.cluster, &test.context).changes;
        let about_lost = changes.iter().find(|change| change.unit().is_some_and(|unit| unit.as_str() == lost));
        prop_assert_eq!(about_lost, None);
    }

    #[test]
    fn units_are_assigned_to_their_target_only(test in settled(true)) {
        let cluster = &test.cluster;
        for name in cluster.units.keys() {
            let on = cluster.schedule.iter().filter(|(_, rows)| rows.contains_key(name));
            let on: Vec<&MachineId> = on.map(|(machine, _)| machine).collect();
            let target: Vec<&MachineId> = cluster.targets.get(name).into_iter().collect();
            if requirements(cluster, name).global {
                prop_assert!(target.is_empty());
            } else {
                prop_assert_eq!(on, target);
            }
        }
    }

    #[test]
    fn losing_a_machine_moves_only_its_own_units(mut test in settled(false), lost in "m[a-d]") {
        test.line(&format!("lose {lost}"));
        let is_other = |from: &MachineId| from.as_str() != lost;
        prop_assert!(!departures(&plan(&test.cluster, &test.context)).into_iter().any(is_other));
    }

    #[test]
    fn a_new_machine_moves_nothing(mut test in settled(false), zone in 1..4) {
        test.line(&format!("machine mz zone={zone}"));
        prop_assert!(departures(&plan(&test.cluster, &test.context)).is_empty());
    }

    #[test]
    fn order_of_record_changes_is_irrelevant(
        lines in (machines(), units(true)).prop_map(|(machines, units)| [machines, units].concat()),
        order in any::<prop::sample::Index>(),
    ) {
        let events = |lines: &[String]| {
            let mut test = TestCluster::default();
            lines.iter().for_each(|line| drop(test.line(line)));
            let changes = plan(&test.cluster, &test.context).changes;
            let about_units = changes.into_iter().filter(|change| change.unit().is_some());
            about_units.collect::<Vec<_>>()
        };
        let mut turned: Lines = lines.iter().rev().cloned().collect();
        if !turned.is_empty() {
            turned.rotate_left(order.index(lines.len()));
        }
        prop_assert_eq!(events(&turned), events(&lines));
    }
}

/// The machines that units leave according to a plan.
fn departures(plan: &Plan) -> Vec<&MachineId> {
    let left = plan.changes.iter().filter_map(|change| match change {
        Change::Move { from, .. } => Some(from),
        Change::Unassign { machine, .. } => Some(machine),
        _ => None,
    });
    left.collect()
}

fn record(event: RecordChange) -> String {
    match event {
        RecordChange::Assignment(machine, unit, _) | RecordChange::Removal(machine, unit) => {
            format!("schedule/{machine}/{unit}")
        }
        RecordChange::Target(unit, _) => format!("target/{unit}"),
        other => format!("{other:?}"),
    }
}

fn requirements<'a>(cluster: &'a Cluster, unit: &UnitName) -> &'a Requirements {
    cluster.units[unit].requirements.as_deref().unwrap()
}

/// Checks the rules for every assignment, except for units without a record.
fn check_schedule(cluster: &Cluster) -> Result<(), TestCaseError> {
    let mut cluster = cluster.clone();
    for (machine, mut rows) in cluster.schedule.clone() {
        rows.retain(|unit, _| cluster.units.contains_key(unit));
        cluster.schedule.insert(machine, rows);
    }
    for (machine, rows) in &cluster.schedule {
        for unit in rows.keys() {
            prop_assert!(cluster.machines.contains_key(machine));
            check_rules(&cluster, machine, unit)?;
        }
    }
    Ok(())
}

/// The rules once more, written independently of the scheduler.
fn check_rules(
    cluster: &Cluster,
    machine: &MachineId,
    unit: &UnitName,
) -> Result<(), TestCaseError> {
    let wanted = requirements(cluster, unit);
    let rows = &cluster.schedule[machine];
    let metadata = cluster.effective_metadata(&cluster.machines[machine]);
    prop_assert!(wanted.machine_id.iter().all(|id| id == machine.as_str()));
    for (key, values) in &wanted.selector.metadata {
        prop_assert!(
            metadata
                .get(key)
                .is_some_and(|value| values.contains(value))
        );
    }
    prop_assert!(
        wanted
            .selector
            .constraints
            .iter()
            .all(|expression| expression.matches(&metadata))
    );
    for peer in &wanted.peers {
        let is_peer = |name: &&UnitName| *name != unit && glob::matches(&peer.name, name.as_str());
        let here = rows.keys().filter(is_peer).count();
        let all = cluster
            .units
            .values()
            .filter(|unit| unit.desired != DesiredState::Inactive);
        let all = all.map(|unit| &unit.name).filter(is_peer).count();
        prop_assert!(
            here > 0 && (!peer.all || here == all),
            "{unit} on {machine} with {here} of {all}"
        );
    }
    for other in rows.keys().filter(|other| *other != unit) {
        let conflicts = |pattern: &String| glob::matches(pattern, other.as_str());
        prop_assert!(
            !wanted.conflicts.iter().any(conflicts),
            "{unit} and {other} on {machine}"
        );
    }
    Ok(())
}
