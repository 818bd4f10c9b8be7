//! Tells a version that fits no machine from a lack of machines.

use model::rollout::{RolloutFailure, TargetId};
use model::{DesiredState, pending_reason};
use unitfile::{Hash, UnitFile};

use crate::observe::condition::is_pending;
use crate::observe::{Observer, failure};
use scheduler::{Hypothesis, simulate};

/// Returns a failure if a unit is pending because of its new version: no machine can run that, but
/// one could run the version `previous`.
pub(super) fn placement_failure(
    observer: &Observer<'_>,
    id: &TargetId,
    previous: Hash,
) -> Option<RolloutFailure> {
    let cluster = observer.cluster;
    if id.machine.is_some() || !is_pending(cluster, id) {
        return None;
    }
    let file = UnitFile::clone(&cluster.files.get(&previous)?.file);
    let restored = Hypothesis::Submitted(id.unit.clone(), file, DesiredState::Launched);
    let (_, plan) = simulate(cluster, &[restored], observer.context);
    if plan.pending.contains(&id.unit) {
        return None;
    }
    let refusals = observer.explainer().refusals(&id.unit);
    let reason = pending_reason(&refusals, cluster.machines.len());
    Some(failure(&id.unit, reason))
}
