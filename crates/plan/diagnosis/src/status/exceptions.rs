//! Names the units that would not survive a failure, as in "Any 1 of 3 machines may fail, except
//! that db.service has its data on one machine, and would wait for it".

use std::collections::BTreeSet;

use model::text::names;

use api_types::v2::{ClusterStatus, Problem, ProblemKind, Severity, Volume};

use super::votes::tolerated_failures;

/// The end of the sentence that names the machines which may fail; empty if all units would continue.
pub fn exceptions(status: &ClusterStatus) -> String {
    let (mut waiting, emptied) = units_that_need_their_machine(status);
    // a unit is named once, with the cause that an operator can remove first
    let mut stranded = units_without_failover(status, Severity::Fault);
    // A unit that would fail on its next machine still takes its volume along. So no user of that
    // volume counts as waiting for the old machine.
    let volumes = status.volumes_at_risk.iter();
    let moving = volumes.filter(|volume| {
        volume
            .units
            .iter()
            .any(|unit| stranded.contains(unit.as_str()))
    });
    let moving = BTreeSet::from_iter(moving.flat_map(|volume| &volume.units).map(String::as_str));
    waiting.retain(|unit| !moving.contains(unit));
    stranded.extend(
        units_without_failover(status, Severity::Limit)
            .into_iter()
            .filter(|unit| !waiting.contains(unit)),
    );
    let (place, machines) = match tolerated_failures(status) {
        Some(2..) => ("too few machines", "them"),
        _ => ("one machine", "it"),
    };
    let waits = format!("data on {place}, and would wait for {machines}");
    let clauses = [
        clause(
            &waiting,
            &format!("has its {waits}"),
            &format!("have their {waits}"),
        ),
        clause(
            &emptied,
            "would continue without its data",
            "would continue without their data",
        ),
        clause(
            &Vec::from_iter(stranded),
            "may not recover",
            "may not recover",
        ),
        status
            .diagnosis
            .iter()
            .any(endangers_failovers)
            .then(|| "a problem of the cluster may prevent a failover".to_owned()),
    ];
    match Vec::from_iter(clauses.into_iter().flatten()).join(", and that ") {
        none if none.is_empty() => none,
        exceptions => format!(", except that {exceptions}"),
    }
}

fn units_without_failover(status: &ClusterStatus, severity: Severity) -> BTreeSet<&str> {
    let problems = status
        .diagnosis
        .iter()
        .filter(|problem| (problem.kind, problem.severity) == (ProblemKind::Failover, severity));
    problems
        .flat_map(|problem| &problem.units)
        .map(String::as_str)
        .collect()
}

/// The units that would wait for their data after the tolerated failures, and those that would
/// continue without it.
pub fn units_that_need_their_machine(status: &ClusterStatus) -> (Vec<&str>, Vec<&str>) {
    let failures = tolerated_failures(status).unwrap_or(1);
    let units = |is_selected: &dyn Fn(&&Volume) -> bool| {
        let volumes = status.volumes_at_risk.iter().filter(is_selected);
        Vec::from_iter(BTreeSet::from_iter(
            volumes.flat_map(|it| &it.units).map(String::as_str),
        ))
    };
    (
        units(&|it| it.may_wait_after(failures)),
        units(&|it| it.stays_behind() && !it.sticky),
    )
}

fn endangers_failovers(problem: &Problem) -> bool {
    problem.is_fault() && matches!(problem.kind, ProblemKind::Store | ProblemKind::Helper)
}

fn clause(units: &[&str], one: &str, several: &str) -> Option<String> {
    let predicate = if units.len() == 1 { one } else { several };
    (!units.is_empty()).then(|| format!("{} {predicate}", names(units)))
}
