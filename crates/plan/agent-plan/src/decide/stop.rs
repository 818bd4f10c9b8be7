//! Why a unit must not be stopped or removed yet.

use std::collections::BTreeMap;
use std::time::Duration;

use model::DesiredState;
use model::handover::HandoverState;
use model::requirements::UpdateOrder;
use unitfile::UnitName;

use super::draft::Draft;
use super::withdraw::Servers;
use crate::inquiry::{Answer, Question};
use crate::intent::{Basis, Intent};
use crate::need::StopReason;
use crate::running_jobs::RunningJob;
use crate::unit::Unit;
use crate::wait::Wait;

/// Time for the leader to assign the units of a machine that leaves to other machines.
const REASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns why a stop is postponed.
pub(super) fn stop_wait(
    draft: &mut Draft<'_>,
    jobs: &BTreeMap<&UnitName, RunningJob<'_>>,
    servers: &Servers<'_>,
    name: &UnitName,
    unit: &Unit,
    reason: StopReason,
) -> Option<Wait> {
    if reason == StopReason::LostClaim || unit.phase.is_stopping() {
        return None;
    }
    // The wait for clients comes last. Once it has begun, jobs and handovers are not checked again.
    let is_last_wait = matches!(unit.wait, Some(Wait::Clients(_)));
    if reason != StopReason::Stopped
        && !is_last_wait
        && let Some(wait) = work_wait(draft, jobs, name, unit, reason)
    {
        return Some(wait);
    }
    let wait = servers.withdraw(draft, name);
    wait.filter(|_| !is_out_of_service(draft, name, unit))
}

/// Whether an update skips the wait for clients, because they gain nothing by it. Either the extra
/// instance of a blue-green update has had their requests for a while, or the unit needs a new
/// credential to reach its server.
fn is_out_of_service(draft: &mut Draft<'_>, name: &UnitName, unit: &Unit) -> bool {
    let versions = unit.spec().zip(unit.next_version.as_ref());
    let is_possible = versions.is_some_and(|(old, new)| {
        new.spec.requirements.update_order == UpdateOrder::BlueGreen
            || (!old.after.is_empty() && old.credentials != new.spec.credentials)
    });
    is_possible
        && matches!(
            draft.ask(name, Question::OutOfService),
            Some((Answer::OutOfService(true), _))
        )
}

/// Returns why the unit's work on this machine is not over.
fn work_wait(
    draft: &mut Draft<'_>,
    jobs: &BTreeMap<&UnitName, RunningJob<'_>>,
    name: &UnitName,
    unit: &Unit,
    reason: StopReason,
) -> Option<Wait> {
    if reason == StopReason::Removed && awaits_handover(draft, name, unit) {
        return Some(Wait::Handover);
    }
    // do not wait for a job in a restart, which ends it at once, as a stop does
    let job = jobs.get(name).filter(|_| reason != StopReason::Restarted)?;
    job_wait(draft, name, unit, *job)
}

/// Whether a unit keeps running until another machine has started it (`MoveOrder=start-first`).
fn awaits_handover(draft: &mut Draft<'_>, name: &UnitName, unit: &Unit) -> bool {
    let starts_first = unit.spec().is_some_and(|spec| {
        spec.requirements.start_first && !crate::volumes::has_managed_volume(draft.state, spec)
    });
    let departure = draft.state.departure;
    if !starts_first
        || !unit.phase.is_launched()
        || departure.is_some_and(|departure| draft.has_come(departure.handovers_until))
    {
        return false;
    }
    match draft.ask(name, Question::Handover) {
        Some((Answer::Handover(HandoverState::Complete), _)) => false,
        // a machine that leaves waits only briefly, because no other machine may be suitable
        Some((Answer::Handover(HandoverState::NotReassigned), since)) if departure.is_some() => {
            !draft.has_come(*since + REASSIGNMENT_TIMEOUT)
        }
        _ => true,
    }
}

/// Lets a running job end by itself, unless an operator has stopped, unloaded or destroyed the unit.
fn job_wait(
    draft: &mut Draft<'_>,
    name: &UnitName,
    unit: &Unit,
    job: RunningJob<'_>,
) -> Option<Wait> {
    let basis = draft.state.basis;
    let limit = match basis {
        Basis::Leaving(limits) => job.limit.min(limits.jobs),
        _ if is_stopped_by_operator(draft, name, unit) => return None,
        _ => job.limit,
    };
    let until = match unit.wait {
        Some(Wait::JobRunning { until, .. }) => until,
        _ => draft.now.saturating_add(limit),
    };
    let job = job.name.clone();
    (!draft.has_come(until)).then_some(Wait::JobRunning { job, until })
}

/// Whether an operator has stopped, unloaded or destroyed the unit. In the schedule, such a removal
/// looks like a move, so this asks the records for the desired state.
pub(super) fn is_stopped_by_operator(draft: &mut Draft<'_>, name: &UnitName, unit: &Unit) -> bool {
    if unit.goal.intent != Intent::Remove {
        return unit.goal.is_operator_stop;
    }
    let present = if unit.phase.is_launched() {
        DesiredState::Launched
    } else {
        DesiredState::Loaded
    };
    let answer = draft.ask(name, Question::Desired);
    matches!(answer, Some((Answer::Desired(desired), _)) if *desired < present)
}

/// Whether the file of a unit stays for other units that leave the machine. A unit that fails while it
/// stops needs the template in its `OnFailure=`.
///
/// A machine that leaves keeps all files until its units are down: a reload would delay their stops.
pub(super) fn keeps_file(draft: &mut Draft<'_>, name: &UnitName) -> bool {
    if matches!(draft.state.basis, Basis::Leaving(limits) if limits.keeps_files) {
        return true;
    }
    let mut units = draft.state.units.iter();
    match draft.state.departure {
        Some(departure) => {
            units.any(|(_, unit)| unit.may_be_up() && unit.attempt.failure.is_none())
                && !draft.has_come(departure.deadline)
        }
        None => {
            let is_leaving = |(name, unit): (&UnitName, &Unit)| {
                unit.goal.intent == Intent::Remove && unit.spec().is_some() && !name.is_template()
            };
            name.is_template() && units.any(is_leaving)
        }
    }
}
