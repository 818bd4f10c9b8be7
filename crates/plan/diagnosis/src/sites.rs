//! Whether visitors reach each front, and whether each domain works and has instances on several
//! machines.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::v2::{Problem, ProblemKind, Severity};
use model::condition::{Cause, Condition, Subject};
use model::domain::Domain;
use model::{Cluster, DesiredState, Readiness, Unit};
use unitfile::UnitName;

use crate::probes::{FrontProbe, Probes};
use crate::spread::on_one_machine;
use crate::{dependencies, listed, machine};

/// For how many seconds a front may refuse connections, as it does while Caddy restarts.
const RESTART_SECONDS: u64 = 10;

pub(crate) fn problems(cluster: &Cluster, probes: &Probes<'_>, now: Duration) -> Vec<Problem> {
    if !probes.has_front() {
        return Vec::new();
    }
    let ports = probes.front_ports();
    let mut problems = Vec::from_iter(
        ports
            .iter()
            .filter_map(|probe| closed_front(cluster, probe, now)),
    );
    let copies = probes
        .copies
        .iter()
        .filter(|copy| copy.availability.is_listed());
    let serving = BTreeSet::from_iter(copies.map(|copy| copy.unit));
    for (domain, names) in cluster.domains() {
        let units = names.iter().filter_map(|name| cluster.units.get(*name));
        let launched = Vec::from_iter(units.filter(|unit| unit.desired == DesiredState::Launched));
        if names.is_disjoint(&serving) {
            problems.extend(without_instance(cluster, &domain, &launched));
            continue;
        }
        problems.extend(server_errors(cluster, &domain, &launched));
        if probes.has_several_machines() {
            let kind = ProblemKind::Failover;
            problems.extend(on_one_machine(cluster, kind, &domain, &launched));
        }
    }
    problems
}

/// Reports a port of a front if all machines that try it fail to connect. That is a fault only if
/// the port has answered before: otherwise, a firewall may admit visitors but not the machines.
fn closed_front(cluster: &Cluster, probe: &FrontProbe<'_>, now: Duration) -> Option<Problem> {
    let subject = Subject::Endpoint(probe.address);
    let has_failed = |result: &&Condition| {
        result.is_false()
            && (result.cause() != Cause::Refused
                || now.as_secs().abs_diff(result.since) > RESTART_SECONDS)
    };
    let results = probe
        .clients
        .iter()
        .map(|id| cluster.condition(id, &subject).filter(has_failed));
    // `None` as soon as one client has not failed
    let failures = Option::<Vec<_>>::from_iter(results).filter(|all| !all.is_empty())?;
    let (front, address) = (machine(probe.machine), probe.address);
    let clients = listed(probe.clients.iter().map(|id| machine(id)));
    let has_worked_before = failures.iter().any(|failure| failure.true_until > 0);
    let (severity, state) = if has_worked_before {
        (Severity::Fault, "no longer gets")
    } else {
        (Severity::Unknown, "may not get")
    };
    let message = format!(
        "The front on {front} {state} visitors: {clients} cannot connect to {address}; open the port in its firewall."
    );
    Some(ProblemKind::Front.with(severity, message))
}

/// Describes a domain that no instance serves. Returns `None` if none of its units is launched, or
/// if one is still starting.
fn without_instance(cluster: &Cluster, domain: &Domain, launched: &[&Unit]) -> Option<Problem> {
    let is_starting = |unit: &&Unit| {
        let states = cluster.unit_states.get(&unit.name);
        let mut machines = cluster.machines.keys().filter(|id| {
            let schedule = cluster.schedule.get(*id);
            schedule.is_some_and(|units| units.contains_key(&unit.name))
        });
        machines.any(|id| {
            states
                .and_then(|states| states.get(id))
                .is_none_or(|state| {
                    state.readiness() == Readiness::Starting
                        || (state.current_state != DesiredState::Launched && !state.is_down())
                })
        })
    };
    let first = launched
        .first()
        .filter(|_| !launched.iter().any(is_starting))?;
    let message = format!(
        "{domain} is not served: none of its units is ready; see \"fleetctl why {}\".",
        first.name
    );
    Some(
        ProblemKind::Endpoint
            .fault(message)
            .affecting(names(launched)),
    )
}

/// Reports a domain for which a front has counted mostly server errors. Any client can cause those, so
/// a fault needs other evidence: the front's own request fails, or a unit lacks a service.
fn server_errors(cluster: &Cluster, domain: &Domain, launched: &[&Unit]) -> Option<Problem> {
    let subject = Subject::Domain(Box::new(domain.clone()));
    let results = cluster
        .machines
        .keys()
        .filter_map(|id| cluster.condition(id, &subject));
    let found = results.min_by_key(|found| !found.is_false())?;
    let cause = dependencies::likely_cause(cluster, launched);
    let severity = if found.is_false() || cause.is_some() {
        Severity::Fault
    } else {
        Severity::Unknown
    };
    let evidence = if found.is_false() {
        format!("visitors get {}", found.reason)
    } else {
        "only some paths fail".to_owned()
    };
    let journal = format!("see \"fleetctl journal {}\"", launched.first()?.name);
    let message = format!(
        "{domain} fails most requests: {evidence}; {}.",
        cause.unwrap_or(journal)
    );
    Some(
        ProblemKind::Front
            .with(severity, message)
            .affecting(names(launched)),
    )
}

fn names<'a>(units: &[&'a Unit]) -> impl Iterator<Item = &'a UnitName> {
    units.iter().map(|unit| &unit.name)
}
