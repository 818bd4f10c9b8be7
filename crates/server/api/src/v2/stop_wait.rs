//! What the planned stop of a unit waits for, as the leader's planners learn it from the disruption
//! budget.
//!
//! This file asks the budget the same questions as the leader, only to explain the wait. Each
//! `of_*` function returns `None` if its cause is not about to stop the unit, or need not wait.

use api_types::v2::StopWait;
use disruption_budget::{Cause, DisruptionBudget, Wait};
use model::deployment::GroupState;
use model::maintenance::RebootStep;
use model::operation::Action;
use model::{Cluster, Phase, Progress, Rollout};
use scheduler::Explainer;
use unitfile::UnitName;

use crate::clock;

/// Returns the first wait that an operation in progress has for a unit.
pub(super) fn of_unit(
    cluster: &Cluster,
    explainer: &Explainer,
    unit: &UnitName,
) -> Option<StopWait> {
    of_rollout(cluster, unit)
        .or_else(|| of_rename(cluster, unit))
        .or_else(|| {
            explainer
                .stop_wait(unit)
                .map(|(cause, wait)| describe(*cause, wait))
        })
        .or_else(|| of_relocation(cluster, explainer, unit))
        .or_else(|| of_reboot(cluster, unit))
        .or_else(|| of_restore(cluster, unit))
}

/// Returns what a move of a unit would wait for.
pub(super) fn of_move(cluster: &Cluster, explainer: &Explainer, unit: &UnitName) -> Option<Wait> {
    let machine = cluster.targets.get(unit)?;
    let group = explainer.affinity_group(unit, machine);
    DisruptionBudget::new(cluster)
        .may_stop(machine, &group, Cause::Move)
        .err()
}

pub(super) fn describe(cause: Cause<'_>, wait: &Wait) -> StopWait {
    StopWait {
        cause: cause.as_str().to_owned(),
        kind: wait.kind().to_owned(),
        awaited: wait.to_string(),
        limit_seconds: wait.limit().as_secs(),
    }
}

/// Returns the wait of a unit that a rollout has yet to change, or to roll back.
fn of_rollout(cluster: &Cluster, unit: &UnitName) -> Option<StopWait> {
    let rollout = cluster.rollouts.get(&Rollout::service(unit))?;
    let mut due = rollout
        .open_targets_of(unit)
        .filter(|(_, target)| match rollout.phase {
            Phase::Restoring => target.current != target.from,
            _ => target.state == Progress::Waiting && !rollout.is_paused(),
        });
    let wait = due.find_map(|(id, _)| ::operations::may_change(cluster, rollout, id).err())?;
    Some(describe(Cause::Rollout(rollout), &wait))
}

/// Returns the wait of a unit that a deployment removes while a unit with a new name takes over.
fn of_rename(cluster: &Cluster, unit: &UnitName) -> Option<StopWait> {
    let set = cluster.units.get(unit)?.set.as_ref()?;
    let deployment = cluster.sets.get(set)?.active()?;
    let content = cluster.deployment_content(deployment)?;
    let planned = content.unit(unit.as_str())?;
    if planned.exists_afterwards() {
        return None;
    }
    // the group of a removed unit is the group that takes its place
    let successor = planned.group?;
    let machine = cluster.targets.get(unit)?;
    if deployment.group_state(successor) != GroupState::TakingOver {
        return None;
    }
    let wait = DisruptionBudget::new(cluster)
        .may_stop(machine, &[unit], Cause::Rename)
        .err()?;
    Some(describe(Cause::Rename, &wait))
}

/// Returns the wait of a requested move, or else of the drain of the unit's machine.
fn of_relocation(cluster: &Cluster, explainer: &Explainer, unit: &UnitName) -> Option<StopWait> {
    if cluster.move_requests.contains_key(unit) {
        return Some(describe(Cause::Move, &of_move(cluster, explainer, unit)?));
    }
    let machine = cluster.targets.get(unit)?;
    let is_draining = cluster.cordons.get(machine)?.drain.is_some();
    if !is_draining {
        return None;
    }
    let wait = explainer.drain_waits(cluster, machine).remove(unit)?;
    Some(describe(Cause::Drain, &wait))
}

/// Returns the wait of the machine that reboots next, if it is about this unit.
fn of_reboot(cluster: &Cluster, unit: &UnitName) -> Option<StopWait> {
    let reboot = cluster.reboot.as_ref()?;
    let (machine, turn) = (reboot.machine()?, reboot.turn.as_ref()?);
    if !matches!(turn.step, RebootStep::Checking | RebootStep::Draining) {
        return None;
    }
    let waited = clock::unix_time().saturating_sub(turn.since);
    let cause = Cause::Reboot { waited };
    let units = Vec::from_iter(cluster.schedule.get(machine)?.keys());
    let wait = DisruptionBudget::new(cluster)
        .may_stop(machine, &units, cause)
        .err()?;
    (wait.unit() == unit).then(|| describe(cause, &wait))
}

/// Returns the wait of an operation whose next step replaces the unit's data.
fn of_restore(cluster: &Cluster, unit: &UnitName) -> Option<StopWait> {
    let own = cluster
        .operations
        .values()
        .filter(|operation| operation.is_running() && operation.subject == unit.as_str());
    let mut next_steps =
        own.filter_map(|operation| operation.steps.iter().find(|step| step.progress.is_open()));
    let awaits_replacement =
        next_steps.any(|step| step.action == Action::Replace && step.progress == Progress::Waiting);
    if !awaits_replacement {
        return None;
    }
    let wait = DisruptionBudget::new(cluster)
        .may_stop(cluster.targets.get(unit)?, &[unit], Cause::Restore)
        .err()?;
    Some(describe(Cause::Restore, &wait))
}
