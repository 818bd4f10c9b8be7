//! Whose turn it is in a rollout: the order of the targets, and their passage through the gate.

use std::collections::BTreeMap;
use std::time::Duration;

use gate::{Cause, Gate, Wait};
use model::rollout::{RolloutPhase, TargetId};
use model::{Cluster, Readiness, Rollout, UnitState, UpdateAction, Verb};
use unitfile::UnitName;

use super::condition::{machine_of, state_of};

/// The readiness of a target. A rollout begins with the targets that lose least.
pub(super) fn readiness(cluster: &Cluster, id: &TargetId) -> Readiness {
    state_of(cluster, id).map_or(Readiness::Idle, UnitState::readiness)
}

/// Asks the gate whether a target may get its next version or its order.
///
/// # Errors
/// What the target waits for.
pub fn may_change(cluster: &Cluster, rollout: &Rollout, id: &TargetId) -> Result<(), Wait> {
    match machine_of(cluster, id) {
        Some(machine) if is_stopped_by(cluster, rollout, id) != Some(false) => {
            Gate::new(cluster).may_stop(machine, &[&id.unit], Cause::Rollout(rollout))
        }
        _ => Ok(()),
    }
}

/// Whether its next change restarts a target; none if that is unknown.
fn is_stopped_by(cluster: &Cluster, rollout: &Rollout, id: &TargetId) -> Option<bool> {
    if let Some(order) = rollout.order {
        return Some(order.verb == Verb::Restart);
    }
    let target = rollout.targets.get(id)?;
    let next = match rollout.phase {
        RolloutPhase::Restoring => target.from,
        _ => target.to,
    };
    let present = state_of(cluster, id)?.hash;
    let (old, new) = (cluster.files.get(&present)?, cluster.files.get(&next)?);
    Some(present != next && UpdateAction::between(&old.file, &new.file) == UpdateAction::Restart)
}

/// Remembers since when each rollout has been waiting at the gate. A new leader starts counting again.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The waits of the previous plan, by service.
    earlier: BTreeMap<UnitName, Duration>,
    waits: BTreeMap<UnitName, Duration>,
    now: Duration,
    /// When the first wait of this plan reaches its limit.
    pub(super) next_limit: Option<Duration>,
}

impl Turns {
    pub(super) fn begin_plan(&mut self, now: Duration) {
        (self.earlier, self.now) = (std::mem::take(&mut self.waits), now);
        self.next_limit = None;
    }

    /// Whether a target may change now. A rollout must end with one version, so it continues when a
    /// wait has reached its limit.
    pub(super) fn admit(&mut self, cluster: &Cluster, rollout: &Rollout, id: &TargetId) -> bool {
        let Err(wait) = may_change(cluster, rollout, id) else {
            return true;
        };
        let service = Rollout::service(&id.unit);
        let since = self.earlier.get(&service).copied().unwrap_or(self.now);
        let limit = since.saturating_add(wait.limit());
        if self.now < limit {
            self.waits.insert(service, since);
            self.next_limit = self.next_limit.into_iter().chain([limit]).min();
        }
        limit <= self.now
    }
}
