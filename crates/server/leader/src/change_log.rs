//! Logs the changes that the leader has committed.

use model::Change;
use model::deployment::DeploymentStep;
use model::operation::Write;
use model::rollout::{RolloutStep, VersionChange};

pub(crate) fn log_change(change: &Change) {
    match change {
        Change::Assign {
            unit,
            machine,
            assignment,
            ..
        } => tracing::info!(%unit, %machine, desired = %assignment.desired, "scheduled unit"),
        Change::Move {
            unit,
            from,
            to,
            reason,
            ..
        } => tracing::info!(%unit, %from, %to, %reason, "moved unit"),
        Change::Unassign {
            unit,
            machine,
            reason,
            ..
        } => tracing::info!(%unit, %machine, %reason, "unscheduled unit"),
        Change::FinishDestroy { unit } => {
            tracing::debug!(%unit, "ordered all machines to remove destroyed unit");
        }
        Change::DeleteAssignment { unit, machine } => {
            tracing::debug!(%unit, %machine, "deleted assignment");
        }
        Change::ClearTarget { unit } => tracing::debug!(%unit, "deleted target"),
        Change::DeleteSchedule { machine } => {
            tracing::info!(%machine, "deleted schedule of lost machine");
        }
        Change::FinishMoveRequest { unit } => tracing::debug!(%unit, "deleted move request"),
        Change::RecordReschedule { unit, reschedule } => {
            tracing::info!(%unit, machine = %reschedule.machine, "machine did not run the unit");
        }
        Change::RecordRanOn { unit, .. } => tracing::debug!(%unit, "recorded where unit has run"),
        Change::ClearReschedule { unit } => tracing::debug!(%unit, "deleted failure record"),
        Change::MarkLost { machine, record } => {
            let (announced, mass_failure) = (record.announced, record.mass_failure);
            tracing::info!(%machine, announced, mass_failure, "machine lost");
        }
        Change::ClearLost { machine } => {
            tracing::debug!(%machine, "deleted record of lost machine")
        }
        Change::CountLosses { machine, losses } => {
            let count = losses.map_or(0, |losses| losses.count);
            tracing::debug!(%machine, count, "counted recent losses of machine");
        }
        Change::DeleteFile { hash, .. } => tracing::debug!(%hash, "deleted unused unit file"),
        Change::ConfirmSchedule {
            machine,
            generation,
        } => tracing::info!(%machine, generation, "confirmed schedule"),
    }
}

pub(crate) fn log_write(write: &Write) {
    match write {
        Write::Deployment(step) => log_deployment_step(step),
        Write::Rollout(step, _) => log_rollout_step(step),
        Write::Edit(_) | Write::Discard(_) => {}
    }
}

fn log_deployment_step(step: &DeploymentStep) {
    for event in &step.events {
        tracing::info!(set = %step.set, reason = event.reason, "{}", event.kind);
    }
}

fn log_rollout_step(step: &RolloutStep) {
    for (unit, change) in &step.versions {
        match change {
            VersionChange::Replace { to, .. } => {
                tracing::info!(%unit, version = to.hash.short(), "updated unit");
            }
            VersionChange::Restore { to, .. } => {
                tracing::info!(%unit, version = to.short(), "restored previous version of unit");
            }
            VersionChange::Order { order, .. } => {
                tracing::info!(%unit, verb = %order.verb, "gave order to unit");
            }
        }
    }
    for event in &step.events {
        tracing::info!(service = %step.service, reason = event.reason, "{}", event.kind);
    }
}

/// Logs when the mass-failure protection begins or stops to keep units on lost machines.
pub(crate) fn log_mass_failure(previous: bool, current: bool) {
    match (previous, current) {
        (false, true) => tracing::warn!(
            "too many machines lost at once: their units stay assigned until enough machines return \
             or are forgotten with \"fleetctl forget\""
        ),
        (true, false) => tracing::info!("mass failure is over"),
        _ => {}
    }
}
