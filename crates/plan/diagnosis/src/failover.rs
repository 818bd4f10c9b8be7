//! Whether each unit would work again after the failure of its machine.
//!
//! The protection of a volume says whether its data would be there; see [`model::volume::Protection`].
//!
//! A copy is a unit on one machine: an instance, or a global unit on one of its machines. The
//! parameter `failures` is the number of machines that may fail at the same time.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{Problem, ProblemKind, Severity};
use model::condition::{Cause, Condition, Subject};
use model::requirements::ANY_AUTO_PORT;
use model::requirements::AUTO_PORT_RANGE;
use model::{Cluster, MachineId, Readiness, Refusal, Rollout, pending_reason};
use scheduler::{Explainer, Failover, FailoverOutcome};
use unitfile::UnitName;

use crate::probes::{PathProbe, Probes};
use crate::units::{FIREWALL_REMEDY, describe_lack};
use crate::{listed, machine};

/// Reports the working units that would stay down after the failure of their machine, and those
/// whose next machine may lack something that they need.
pub(crate) fn stranded_units(
    cluster: &Cluster,
    explainer: &mut Explainer,
    is_selected: &dyn Fn(&UnitName) -> bool,
    failures: usize,
) -> Vec<Problem> {
    let spare = LazyCell::new(|| services_with_spare_copies(cluster, failures));
    let has_spare_copies = |unit: &UnitName| spare.contains(&Rollout::service(unit));
    let selected = Vec::from_iter(
        cluster
            .units
            .values()
            .filter(|unit| is_selected(&unit.name)),
    );
    // Simulate the failure of each machine that has a selected unit. The machines of a global unit
    // count only if it has no copies to spare.
    let placed = selected
        .iter()
        .filter_map(|unit| cluster.targets.get(&unit.name));
    let global = selected
        .iter()
        .filter(|unit| unit.may_be_global() && !has_spare_copies(&unit.name));
    let copies = global
        .filter_map(|unit| cluster.unit_states.get(&unit.name))
        .flatten();
    let failing = BTreeSet::from_iter(placed.chain(copies.map(|(id, _)| id)));
    let mut problems = Vec::new();
    let mut failovers = explainer.forecast(cluster, failing, failures);
    failovers.retain(|failover| failover.units.iter().any(is_selected));
    for failover in failovers {
        let Some((severity, text)) = judge(cluster, &failover, failures) else {
            continue;
        };
        // A service with one instance on each machine has no machine to move to. That is normal,
        // and is not reported if enough other instances keep serving.
        let units = Vec::from_iter(failover.units.iter().filter(|unit| {
            works(cluster, unit, &failover.from)
                && (severity == Severity::Fault || !has_spare_copies(unit))
        }));
        if !units.is_empty() {
            let message = format!(
                "If {} fails, {} {text}.",
                machine(&failover.from),
                listed(&units)
            );
            problems.push(
                ProblemKind::Failover
                    .with(severity, message)
                    .affecting(units),
            );
        }
    }
    problems
}

/// Returns the services that keep `MinReady=` working copies (by default one), even if the
/// `failures` machines with the most copies fail. With two copies on m1 and one on m2, one failure
/// may leave only one copy.
fn services_with_spare_copies(cluster: &Cluster, failures: usize) -> BTreeSet<UnitName> {
    let mut services: BTreeMap<UnitName, (usize, BTreeMap<&MachineId, usize>)> = BTreeMap::new();
    for (unit, states) in &cluster.unit_states {
        let (minimum, copies) = services.entry(Rollout::service(unit)).or_default();
        *minimum = min_ready(cluster, unit).unwrap_or(1).max(*minimum);
        let is_assigned = |id: &MachineId| {
            cluster
                .schedule
                .get(id)
                .is_some_and(|units| units.contains_key(unit))
        };
        for (id, _) in states
            .into_iter()
            .filter(|(id, _)| is_assigned(id) && works(cluster, unit, id))
        {
            *copies.entry(id).or_default() += 1;
        }
    }
    services.retain(|_, (minimum, copies)| {
        let mut counts = Vec::from_iter(copies.values().copied());
        counts.sort_unstable();
        counts.iter().rev().skip(failures).sum::<usize>() >= *minimum
    });
    services.into_keys().collect()
}

fn min_ready(cluster: &Cluster, unit: &UnitName) -> Option<usize> {
    cluster
        .units
        .get(unit)?
        .requirements
        .as_ref()?
        .min_ready?
        .try_into()
        .ok()
}

/// Reports if `disable_engine` leaves so few machines that can lead that all of them may fail.
/// Without a leader, no unit fails over.
pub(crate) fn missing_engines(cluster: &Cluster, failures: usize) -> Option<Problem> {
    let (disabled, able): (Vec<_>, Vec<_>) = cluster.machines.keys().partition(|id| {
        cluster
            .condition(id, &Subject::Engine)
            .is_some_and(Condition::is_false)
    });
    let all_may_fail = (1..=failures).contains(&able.len());
    (!disabled.is_empty() && all_may_fail).then(|| {
        ProblemKind::Store.fault(format!("No unit would fail over without {}: the other machines have disable_engine in fleet.conf.", listed(able.into_iter().map(machine))))
    })
}

fn works(cluster: &Cluster, unit: &UnitName, id: &MachineId) -> bool {
    let state = cluster
        .unit_states
        .get(unit)
        .and_then(|states| states.get(id));
    state.is_some_and(|state| state.readiness() >= Readiness::Starting)
}

/// Returns the severity of a forecast, and the end of the sentence "If m1 fails, web.service ...".
/// Returns `None` if the units would continue, or if a volume lacks a replica, which the volume's
/// protection reports.
fn judge(cluster: &Cluster, failover: &Failover, failures: usize) -> Option<(Severity, String)> {
    match &failover.outcome {
        FailoverOutcome::NoReplica(_) => None,
        FailoverOutcome::Ends => {
            let text = match min_ready(cluster, failover.units.first()?) {
                Some(minimum @ 2..) => {
                    format!("could fall below MinReady={minimum}, which it needs to work")
                }
                _ if failures > 1 => "could lose its last copy".to_owned(),
                _ => "would stay down".to_owned(),
            };
            Some((
                Severity::Limit,
                format!("{text}: it is global, and no further machine fits"),
            ))
        }
        FailoverOutcome::Sticky => {
            Some((Severity::Limit, "would wait for it (Sticky=yes)".to_owned()))
        }
        FailoverOutcome::Refused(refusals) => Some(judge_refusals(refusals)),
        FailoverOutcome::Moves(machines) if machines.len() < failures => Some((
            Severity::Limit,
            format!(
                "could continue only on {}",
                listed(machines.iter().map(machine))
            ),
        )),
        FailoverOutcome::Moves(machines) => {
            let next = machines.first().filter(|_| cluster.has_checks())?;
            let lack = describe_lack(cluster, next, unconfirmed_need(cluster, failover, next)?);
            Some((
                Severity::Unknown,
                format!("would move to {}, where {lack}", machine(next)),
            ))
        }
    }
}

/// Judges units that all other machines would refuse. It is a fault if m2 lacks something that can
/// be installed, such as Podman. It is only a limit of the cluster if m2 has the wrong metadata.
fn judge_refusals(refusals: &[(MachineId, Refusal)]) -> (Severity, String) {
    let is_lack = |refusal: &Refusal| matches!(refusal, Refusal::Lacks(_) | Refusal::NoPodman(..));
    if let Some((id, lack)) = refusals.iter().find(|(_, refusal)| is_lack(refusal)) {
        let text = format!(
            "would stay down: {} {lack}, and no other machine can take over",
            machine(id)
        );
        return (Severity::Fault, text);
    }
    let reason = pending_reason(refusals, refusals.len());
    (Severity::Limit, format!("would stay down: {reason}"))
}

/// Returns a need of the units, such as a program, that the machine `next` is not known to have. A
/// need is uncertain if the unit may work without it, for example because it installs the program
/// itself. Such a need is ignored if the present machine lacks it too.
fn unconfirmed_need<'a>(
    cluster: &'a Cluster,
    failover: &Failover,
    next: &MachineId,
) -> Option<&'a Subject> {
    let units = failover
        .units
        .iter()
        .filter_map(|unit| cluster.units.get(unit)?.requirements.as_ref());
    units
        .flat_map(|unit| &unit.needs)
        .find(|need| {
            let found_on = |id| cluster.condition(id, &need.subject);
            let is_confirmed =
                found_on(next).is_some_and(Condition::is_true) || cluster.supplies(&need.subject);
            let works_without =
                !need.is_certain && found_on(&failover.from).is_some_and(Condition::is_false);
            !is_confirmed && !works_without
        })
        .map(|need| &need.subject)
}

/// Says why a port would not answer on a machine to which a unit may fail over. `None` if no check
/// of that port has failed.
fn describe_path(cluster: &Cluster, probe: &PathProbe<'_>) -> Option<String> {
    let failures = probe.clients.iter().filter_map(|id| {
        let found = cluster.condition(id, &Subject::Path(probe.address))?;
        found.is_false().then_some((id, found))
    });
    let (taken, blocked): (Vec<_>, Vec<_>) =
        failures.partition(|(_, found)| found.cause() == Cause::PortTaken);
    let number = probe.address.port();
    if number != ANY_AUTO_PORT && !taken.is_empty() {
        return Some(format!(
            "another program has port {number} there; \"ss -ltnp\" names it"
        ));
    }
    if blocked.is_empty() {
        return None;
    }
    let port = if number == ANY_AUTO_PORT {
        format!(
            "a port from {} to {}",
            AUTO_PORT_RANGE.start,
            AUTO_PORT_RANGE.end - 1
        )
    } else {
        format!("port {number}")
    };
    let clients = listed(blocked.iter().map(|(id, _)| machine(id)));
    Some(format!(
        "{clients} cannot connect to {port} there; {FIREWALL_REMEDY}"
    ))
}

/// The services that could move to a machine on which their port is taken or blocked.
pub(crate) fn blocked_ports(cluster: &Cluster, probes: &[PathProbe<'_>]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for probe in probes {
        let Some(cause) = describe_path(cluster, probe) else {
            continue;
        };
        for unit in probe
            .units
            .iter()
            .filter(|unit| !uses_udp(cluster, unit, probe.address.port()))
        {
            let message = format!(
                "{unit} would not answer on {}: {cause}.",
                machine(probe.machine)
            );
            problems.push(ProblemKind::Failover.fault(message).affecting([unit]));
        }
    }
    problems
}

/// Whether the unit's machine has checked the port with the result "unknown", as it does for a UDP
/// port. A failed TCP connection then says nothing.
fn uses_udp(cluster: &Cluster, unit: &UnitName, port: u16) -> bool {
    let conditions = cluster
        .targets
        .get(unit)
        .and_then(|id| cluster.conditions.get(id));
    conditions
        .into_iter()
        .flatten()
        .any(|(subject, condition)| {
            subject
                .endpoint()
                .is_some_and(|address| address.port() == port)
                && !condition.is_true()
                && !condition.is_false()
        })
}

/// Why units would not work on the machines to which a simulation has moved them.
pub fn problems_after_moves(
    cluster: &Cluster,
    simulated: &Cluster,
    moves: &[(&UnitName, &MachineId)],
) -> Vec<Problem> {
    let probes = Probes::new(cluster);
    let mut paths = probes.paths();
    let arrivals = BTreeSet::from_iter(moves.iter().map(|(unit, id)| (unit.prefix(), *id)));
    for path in &mut paths {
        path.units
            .retain(|unit| arrivals.contains(&(unit.prefix(), path.machine)));
    }
    let failures = moves.iter().filter_map(|&(unit, id)| {
        let subject = simulated.lack(id, simulated.units.get(unit)?.requirements.as_ref()?)?;
        let message = format!(
            "{unit} would fail on {}: {}.",
            machine(id),
            describe_lack(simulated, id, subject)
        );
        Some(ProblemKind::Failover.fault(message).affecting([unit]))
    });
    failures.chain(blocked_ports(cluster, &paths)).collect()
}
