//! Tells a version that fits no machine from a lack of machines.

use model::rollout::{RolloutFailure, TargetId};
use model::{Cluster, DesiredState, pending_reason};
use unitfile::{Hash, UnitFile};

use super::condition::is_pending;
use scheduler::{Explainer, Hypothesis, PlanContext, simulate};

/// Why the new version of a unit is to blame if no machine can run it: one could run the version
/// `previous`. Returns `None` if that would be pending, too.
pub(super) fn placement_failure(
    cluster: &Cluster,
    context: &PlanContext,
    id: &TargetId,
    previous: Hash,
) -> Option<RolloutFailure> {
    if id.machine.is_some() || !is_pending(cluster, id) {
        return None;
    }
    let file = UnitFile::clone(&cluster.files.get(&previous)?.file);
    let restored = Hypothesis::Submitted(id.unit.clone(), file, DesiredState::Launched);
    let (_, plan) = simulate(cluster, &[restored], context);
    if plan.pending.contains(&id.unit) {
        return None;
    }
    let refusals = Explainer::new(cluster, context).refusals(&id.unit);
    Some(RolloutFailure {
        unit: id.unit.clone(),
        machine: None,
        reason: pending_reason(&refusals, cluster.machines.len()),
    })
}
