//! Decides which target of a rollout is next, and what the disruption budget allows.
//!
//! A *target* is a unit, or a global unit on one machine. A rollout gives each target a version, or
//! an *order*: a request to restart or reload it once.

use disruption_budget::{Cause, DisruptionBudget, Wait};
use model::rollout::TargetId;
use model::{
    Cluster, MachineId, Phase, Readiness, Requirements, Rollout, UnitState, UpdateAction, Verb,
};

use crate::observe::Observer;
use crate::observe::condition::{machine_of, state_of};

/// The readiness of a target. A rollout begins with the targets that are not ready.
pub(super) fn readiness(cluster: &Cluster, id: &TargetId) -> Readiness {
    state_of(cluster, id).map_or(Readiness::Idle, UnitState::readiness)
}

/// Asks the disruption budget whether a target may get its next version or its order.
///
/// # Errors
/// What the target waits for.
pub fn may_change(cluster: &Cluster, rollout: &Rollout, id: &TargetId) -> Result<(), Wait> {
    disrupted_machine(cluster, rollout, id).map_or(Ok(()), |machine| {
        DisruptionBudget::new(cluster).may_stop(machine, &[&id.unit], Cause::Rollout(rollout))
    })
}

/// Whether a target changes now. A rollout must end with one version, so it continues when a wait has
/// reached its limit.
pub(super) fn admit(observer: &mut Observer<'_>, rollout: &Rollout, id: &TargetId) -> bool {
    let machine = disrupted_machine(observer.cluster, rollout, id);
    machine.is_none_or(|machine| observer.admit(machine, &id.unit, Cause::Rollout(rollout)))
}

/// The machine on which the next change may stop a target. None if the target keeps running, as in
/// a reload, or has no machine.
fn disrupted_machine<'a>(
    cluster: &'a Cluster,
    rollout: &Rollout,
    id: &'a TargetId,
) -> Option<&'a MachineId> {
    machine_of(cluster, id).filter(|_| may_be_stopped_by(cluster, rollout, id))
}

/// Whether its next change may stop a target. An unknown effect counts as a stop.
pub(super) fn may_be_stopped_by(cluster: &Cluster, rollout: &Rollout, id: &TargetId) -> bool {
    is_stopped_by(cluster, rollout, id).unwrap_or(true)
}

/// Whether its next change restarts a target, or may move it; none if that is unknown.
pub(super) fn is_stopped_by(cluster: &Cluster, rollout: &Rollout, id: &TargetId) -> Option<bool> {
    if let Some(order) = rollout.order {
        return Some(order.verb == Verb::Restart);
    }
    let target = rollout.targets.get(id)?;
    let next = match rollout.phase {
        Phase::Restoring => target.from,
        _ => target.to,
    };
    let present = state_of(cluster, id)?.hash;
    let (old, new) = (cluster.files.get(&present)?, cluster.files.get(&next)?);
    let placement_rules = |file| {
        let requirements = Requirements::from_unit_file(&id.unit, file);
        let metadata = (
            requirements.selector.metadata,
            requirements.selector.constraints,
        );
        (
            requirements.machine_id,
            metadata,
            requirements.peers,
            requirements.conflicts,
        )
    };
    Some(
        UpdateAction::between(&old.file, &new.file) == UpdateAction::Restart
            || placement_rules(&old.file) != placement_rules(&new.file),
    )
}
