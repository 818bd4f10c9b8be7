//! The causes in units: stopped, missing, pending, crashed or unhealthy services, and failed jobs.

use std::collections::BTreeSet;

use api_types::v2::MachineUnitState;
use model::text::age;
use model::{Activity, DesiredState, Kind, Rollout};
use unitfile::UnitName;

use super::{Cause, Rank, of_programs};
use crate::catalog::{Entry, short_name};
use crate::facts::Facts;

/// For how many seconds a unit that has crashed soon after its start must run to count as recovered.
const RECOVERY_SECONDS: u64 = 30;

/// Returns one cause for each service that has a fault.
pub(super) fn causes(facts: &Facts<'_>) -> Vec<Cause> {
    let mut causes = missing(facts);
    let mut reported = BTreeSet::new();
    for unit in facts.units() {
        if !reported.contains(&unit.service)
            && let Some(cause) = of_unit(facts, unit)
        {
            reported.insert(&unit.service);
            causes.push(cause);
        }
    }
    causes
}

/// The cause for an application of which nothing runs.
pub(super) fn all_stopped(facts: &Facts<'_>) -> Option<Cause> {
    let name = facts.target.meaning.name();
    let option = facts.target.set().map_or("", |_| "--set ");
    let (message, remedy) = match facts.target.copies().next() {
        Some(_) => (
            format!("All units of {name} are stopped"),
            format!("Run \"fleetctl start {option}{name}\"."),
        ),
        None => (
            format!("{name} has no units that can run"),
            "Deploy it with \"fleetctl apply\".".to_owned(),
        ),
    };
    Some(Rank::Service(0).cause(message, remedy))
}

/// The units that the last successful deployment has launched.
fn deployed<'a>(facts: &'a Facts<'_>) -> impl Iterator<Item = UnitName> + 'a {
    let units = facts.last_success.iter().flat_map(|it| &it.units);
    let units = units.filter(|unit| !unit.action.known().is_some_and(|it| it.is_removal()));
    let launched = units.filter(|unit| unit.desired_state == DesiredState::Launched);
    launched.filter_map(|unit| UnitName::parse(&unit.name).ok())
}

/// The services of the last successful deployment of which no unit is left.
fn missing(facts: &Facts<'_>) -> Vec<Cause> {
    let catalog = &facts.lists.catalog;
    let needed = catalog.needed_by(facts.target.services());
    let mut services = BTreeSet::from_iter(deployed(facts).map(|unit| Rollout::service(&unit)));
    services.retain(|service| {
        let matters = facts.target.set().is_some() || needed.contains(service);
        matters && !facts.is_deploying() && catalog.copies(service).next().is_none()
    });
    let cause = |service: &UnitName| {
        let is_vital = needed.contains(service) || facts.domains.is_empty();
        let rank = if is_vital {
            Rank::Service(0)
        } else {
            Rank::Part
        };
        let name = short_name(service);
        rank.cause(
            format!("{name} was deployed, but has been destroyed or scaled to 0"),
            "Run \"fleetctl apply\" again.",
        )
    };
    services.iter().map(cause).collect()
}

fn of_unit(facts: &Facts<'_>, unit: &Entry) -> Option<Cause> {
    let rank = rank(facts, unit);
    // all units of a service that is down have the same fault, as a rule
    let name = match rank {
        Rank::Service(_) => short_name(&unit.service),
        _ => short_name(&unit.name),
    };
    if is_stopped(facts, unit) {
        let remedy = format!("Run \"fleetctl start {name}\".");
        return Some(rank.cause(format!("{name} is stopped"), remedy));
    }
    if let Some(status) = facts.status(unit).filter(|it| it.waits_for_machine()) {
        return Some(rank.cause(
            format!("{name} has no machine: {}", status.pending_reason),
            format!(
                "\"fleetctl why {}\" says what each machine lacks.",
                short_name(&unit.name)
            ),
        ));
    }
    if let Some(last) = facts.last_run(unit).filter(|_| rank == Rank::Job) {
        let has_failed = last.run.result.is_failure() && unit.desired != DesiredState::Inactive;
        let (when, why) = (
            age(last.run.started / 1000, facts.lists.now),
            last.run.message(),
        );
        return has_failed.then(|| {
            let message = format!("The job {name} has failed {when}: {why}");
            rank.cause(
                message,
                format!("Read more with \"fleetctl journal -n 100 {name}\"."),
            )
        });
    }
    let mut states = facts.states(unit).iter();
    states.find_map(|state| of_state(facts, unit, state, rank, name))
}

fn of_state(
    facts: &Facts<'_>,
    unit: &Entry,
    state: &MachineUnitState,
    rank: Rank,
    name: &str,
) -> Option<Cause> {
    let is_new_run = facts.lists.now.saturating_sub(state.since) < RECOVERY_SECONDS;
    let crashes = state.restarts > 0 && !state.crash.is_empty();
    let (verb, reason) = match state.activity() {
        Activity::Unhealthy => ("fails its health check", state.reason()),
        Activity::Restarting => ("keeps restarting", state.reason()),
        Activity::Running if crashes && is_new_run => ("has just crashed", state.crash.as_str()),
        Activity::Failed => ("has failed", state.reason()),
        Activity::Exited => ("has exited", state.reason()),
        Activity::Paused => ("is paused", state.reason()),
        Activity::Stopped => ("was stopped", ""),
        Activity::DependencyStopped => ("was stopped", state.reason()),
        _ if !state.problem.is_empty() => ("has a problem", state.reason()),
        _ => return None,
    };
    let mut message = format!("{name} {verb} on machine {:.8}", state.machine_id);
    if !reason.is_empty() {
        message += &format!(": {reason}");
    }
    Some(match state.activity() {
        Activity::Paused => rank.cause(message, "See \"fleetctl cluster status\"."),
        Activity::Stopped | Activity::DependencyStopped => {
            rank.cause(message, format!("Run \"fleetctl start {name}\"."))
        }
        _ if !state.problem.is_empty() => rank.cause(
            message,
            format!("Correct that, and run \"fleetctl start {name}\"."),
        ),
        _ => of_programs(facts, rank, message, [&unit.service]),
    })
}

/// How much the fault of a unit matters.
fn rank(facts: &Facts<'_>, unit: &Entry) -> Rank {
    let catalog = &facts.lists.catalog;
    let runs_on_demand = unit.desired != DesiredState::Launched && catalog.has_trigger(&unit.name);
    if unit.kind.is_job() || runs_on_demand || unit.name.suffix() == "timer" {
        return Rank::Job;
    }
    let mut states = catalog
        .copies(&unit.service)
        .flat_map(|it| facts.states(it));
    if states.any(MachineUnitState::is_ready) {
        return Rank::Part;
    }
    Rank::Service(catalog.needed_by([&unit.service]).len())
}

/// Whether an operator has stopped a unit that should run.
fn is_stopped(facts: &Facts<'_>, unit: &Entry) -> bool {
    let should_run = if unit.set.is_empty() || unit.set != facts.set() {
        matches!(unit.kind, Kind::Service { .. })
            && unit.desired == DesiredState::Loaded
            && !facts.lists.catalog.has_trigger(&unit.name)
    } else {
        !unit.kind.is_job() && !facts.is_deploying() && deployed(facts).any(|it| it == unit.name)
    };
    should_run && unit.desired != DesiredState::Launched
}
