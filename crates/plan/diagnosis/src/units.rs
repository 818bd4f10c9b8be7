//! Whether each unit has what it needs on its machine, and whether it answers.
//!
//! A *need* is a program, file, user or group that a unit expects. The *clients* of a port are the
//! other machines that try to connect to it.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::v2::{Problem, ProblemKind, Severity};
use model::condition::{Cause, ConditionStatus, Subject};
use model::{Cluster, DesiredState, HealthStatus, MachineId, Readiness, UnitState};
use unitfile::UnitName;

use crate::probes::{EndpointProbe, Probes};
use crate::{listed, machine};

/// For how many seconds a unit may be active before it listens on a port that no health check tries.
const START_SECONDS: u64 = 60;

/// After how many seconds a unit that is still starting is a problem.
const SLOW_START_SECONDS: u64 = 300;

pub(crate) const FIREWALL_REMEDY: &str =
    "a firewall may block it; \"fleetctl cluster check\" prints the rule that opens it";

/// The units whose own machine lacks a need. One that still runs would not start again. An idle
/// unit with `Condition...=` is left out, because systemd may have skipped it on purpose.
pub(crate) fn unmet_needs(
    cluster: &Cluster,
    is_selected: &dyn Fn(&UnitName) -> bool,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for unit in cluster
        .units
        .values()
        .filter(|unit| unit.desired != DesiredState::Inactive && is_selected(&unit.name))
    {
        for (id, state) in cluster.unit_states.get(&unit.name).into_iter().flatten() {
            if let Some(requirements) = &unit.requirements
                && let Some(subject) = cluster.lack(id, requirements)
                && state.hash == unit.hash
                && !(requirements.has_conditions && state.readiness() == Readiness::Idle)
            {
                let message = format!(
                    "{} cannot be started on {}: {}.",
                    unit.name,
                    machine(id),
                    describe_lack(cluster, id, subject)
                );
                problems.push(ProblemKind::Need.fault(message).affecting([&unit.name]));
            }
        }
    }
    problems
}

/// The launched units that are down. The other checks skip these units, which would otherwise seem
/// to have passed them.
pub(crate) fn down_units(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    let is_down = |state: &UnitState| {
        state.current_state == DesiredState::Launched && state.readiness() == Readiness::Down
    };
    let units = cluster
        .unit_states
        .iter()
        .filter(move |(_, states)| states.values().any(is_down));
    units.map(move |(unit, states)| {
        let checks = states
            .values()
            .filter(|state| is_down(state))
            .filter_map(|state| state.health.as_ref());
        let (severity, message) = match checks
            .map(|health| &health.output)
            .find(|output| !output.is_empty())
        {
            Some(output) => {
                // no fault: the unit has an alarm of its own, and --strict must keep its exit code
                (
                    Severity::Risk,
                    format!(
                        "{unit} fails its health check: {output}; see \"fleetctl why {unit}\"."
                    ),
                )
            }
            None => (
                Severity::Unknown,
                format!("{unit} is down, and is not checked; see \"fleetctl why {unit}\"."),
            ),
        };
        ProblemKind::Cluster
            .with(severity, message)
            .affecting([unit])
    })
}

/// The units whose health check has kept failing since their start. `HealthCheckStartSec=` may allow
/// an hour for that, as it does for a database that copies its data.
pub(crate) fn slow_starts(cluster: &Cluster, now: Duration) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (unit, states) in &cluster.unit_states {
        for (id, state) in states {
            if let Some(health) = &state.health
                && health.status == HealthStatus::Starting
                && !health.output.is_empty()
                && now.as_secs().saturating_sub(health.since) > SLOW_START_SECONDS
            {
                let message = format!(
                    "{unit} on {} is still not ready: {}.",
                    machine(id),
                    health.explanation()
                );
                problems.push(ProblemKind::Endpoint.fault(message).affecting([unit]));
            }
        }
    }
    problems
}

/// Says what a machine has found, such as `the user postgres does not exist`.
pub(crate) fn describe_lack(cluster: &Cluster, id: &MachineId, subject: &Subject) -> String {
    let reason = cluster
        .condition(id, subject)
        .map_or("is not checked yet", |condition| &condition.reason);
    format!("{} {reason}", subject.describe())
}

/// The units that count as ready, although the front is known not to reach them.
pub fn silent_backends(
    cluster: &Cluster,
    is_selected: &dyn Fn(&UnitName) -> bool,
    now: Duration,
) -> BTreeSet<UnitName> {
    let is_silent = |probe: &EndpointProbe<'_>| {
        let own = cluster.condition(&probe.copy.machine.id, &probe.subject);
        judge_endpoint(cluster, probe, now)
            .is_some_and(|problem| problem.is_fault() || own.is_some_and(|own| own.is_false()))
    };
    let probes = Probes::around(cluster, is_selected);
    let silent = probes
        .endpoints()
        .into_iter()
        .filter(|probe| probe.is_backend && is_selected(probe.copy.unit) && is_silent(probe));
    silent.map(|probe| probe.copy.unit.clone()).collect()
}

/// The problem of a unit's port, or `None` if all its clients reach it.
///
/// The result of the unit's own machine tells the causes apart. If the unit runs on m1, and only m2
/// cannot connect, the port is blocked. If m1 is refused too, the program does not listen.
pub(crate) fn judge_endpoint(
    cluster: &Cluster,
    probe: &EndpointProbe<'_>,
    now: Duration,
) -> Option<Problem> {
    let copy = probe.copy;
    let (severity, text) = describe_endpoint_problem(cluster, probe, now)?;
    let message = format!("{} on {} {text}.", copy.unit, machine(&copy.machine.id));
    Some(
        ProblemKind::Endpoint
            .with(severity, message)
            .affecting([copy.unit]),
    )
}

/// Returns the severity, and the words that follow "web.service on m1".
fn describe_endpoint_problem(
    cluster: &Cluster,
    probe: &EndpointProbe<'_>,
    now: Duration,
) -> Option<(Severity, String)> {
    let (copy, address) = (probe.copy, probe.address);
    let not_checked_yet = (
        Severity::Pending,
        format!("is not checked at {address} yet"),
    );
    let result = |id: &MachineId| cluster.condition(id, &probe.subject);
    let clients_with = |status| {
        let clients = probe
            .clients
            .iter()
            .filter(|id| result(id).is_some_and(|found| found.status == status));
        Vec::from_iter(clients.map(|id| machine(id)))
    };
    let served = clients_with(ConditionStatus::True);
    let blocked = clients_with(ConditionStatus::False);
    if probe.would_activate {
        let text = format!("is not checked at {address}: a connection would start its service");
        return Some((Severity::Unknown, text));
    }

    // First the result of the unit's own machine.
    let Some(own) = result(&copy.machine.id) else {
        return Some(not_checked_yet);
    };
    if own.status == ConditionStatus::Unknown {
        let text = format!("is not checked at {address}: {}", own.reason);
        return Some((Severity::Unknown, text));
    }
    let may_be_starting =
        probe.may_listen_late() && now.as_secs().abs_diff(copy.state.since) < START_SECONDS;
    if own.cause() == Cause::Refused && may_be_starting {
        let text = format!("does not listen at {address} yet");
        return Some((Severity::Pending, text));
    }
    let accepts_without_serving = own.cause() == Cause::Unanswered;
    // behind NAT, a machine may not reach its own address, so one served client overrules it
    let is_unreachable = own.is_false() && served.is_empty();
    if accepts_without_serving || is_unreachable {
        let text = format!("does not answer at {address}: {}", own.reason);
        return Some((Severity::Fault, text));
    }

    // The program listens, so the results of the clients decide.
    let has_just_begun = own.since.abs_diff(now.as_secs()) < 2;
    let is_refused =
        |id: &&MachineId| result(id).is_some_and(|found| found.cause() == Cause::Refused);
    if has_just_begun && probe.clients.iter().any(is_refused) {
        // that client may have tried a moment before the program listened
        return Some(not_checked_yet);
    }
    if !blocked.is_empty() {
        let text = format!(
            "does not answer at {address}: {} cannot connect; {}",
            listed(blocked),
            remedy(probe)
        );
        return Some((Severity::Fault, text));
    }
    (served.len() < probe.clients.len()).then_some(not_checked_yet)
}

fn remedy(probe: &EndpointProbe<'_>) -> &'static str {
    let machine = probe.copy.machine;
    if machine.has_closed_network() && machine.network_address() != Some(probe.address.ip()) {
        "a closed network admits the machines only to an Address= in its range, unless PublicPort= names the port"
    } else {
        FIREWALL_REMEDY
    }
}
