//! Names the units that would not survive a failure, as in "Any 1 of 3 machines may fail, except
//! that db.service has its data on one machine, and would wait for it".

use std::collections::BTreeSet;

use model::text::names;

use api_types::v2::{ClusterStatus, Problem, ProblemKind, Severity, Volume};

use super::votes::tolerated_failures;

/// The units of each clause of the sentence.
struct AffectedUnits<'a> {
    /// They would wait for the machine with their data.
    waiting: Vec<&'a str>,
    /// They would continue elsewhere, and leave their data behind.
    without_data: Vec<&'a str>,
    /// They have a failover problem.
    may_not_recover: BTreeSet<&'a str>,
}

impl<'a> AffectedUnits<'a> {
    /// A unit that would wait and also has a failover problem is named in only one of these two
    /// clauses. The severity of the problem decides:
    ///
    /// - A fault, such as a program that the next machine lacks, can be repaired. The unit is
    ///   named as "may not recover", and no user of its volume is named as waiting.
    /// - A limit, such as `Sticky=yes`, says less than the wait. The unit is named as waiting.
    fn of(status: &'a ClusterStatus) -> Self {
        let (mut waiting, without_data) = units_that_need_their_machine(status);
        let mut may_not_recover = units_without_failover(status, Severity::Fault);
        for volume in &status.volumes_at_risk {
            let users = BTreeSet::from_iter(volume.units.iter().map(String::as_str));
            if users.iter().any(|unit| may_not_recover.contains(unit)) {
                waiting.retain(|unit| !users.contains(unit));
            }
        }
        let limited = units_without_failover(status, Severity::Limit);
        may_not_recover.extend(limited.into_iter().filter(|unit| !waiting.contains(unit)));
        AffectedUnits {
            waiting,
            without_data,
            may_not_recover,
        }
    }
}

/// The end of the sentence that names the machines which may fail; empty if all units would continue.
pub fn exceptions(status: &ClusterStatus) -> String {
    let AffectedUnits {
        waiting,
        without_data,
        may_not_recover,
    } = AffectedUnits::of(status);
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
            &without_data,
            "would continue without its data",
            "would continue without their data",
        ),
        clause(
            &Vec::from_iter(may_not_recover),
            "may not recover",
            "may not recover",
        ),
        status
            .diagnosis
            .iter()
            .any(endangers_failovers)
            .then(|| "a problem of the cluster may prevent a failover".to_owned()),
    ];
    let clauses = Vec::from_iter(clauses.into_iter().flatten());
    if clauses.is_empty() {
        return String::new();
    }
    format!(", except that {}", clauses.join(", and that "))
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
