//! Notices when a target fails after it was healthy.

use std::collections::BTreeMap;
use std::time::Duration;

use model::rollout::{MAX_SETTLE_TIME, RolloutFailure, TargetId};
use model::{Activity, Cluster, Progress, Rollout};

use crate::observe::condition::{failure_of, state_of};

/// What was known about each updated target when it was healthy.
#[derive(Debug, Default)]
pub(super) struct Crashes(BTreeMap<TargetId, Known>);

#[derive(Debug)]
struct Known {
    since: Duration,
    restarts: u32,
    crash: String,
}

impl Crashes {
    /// Forgets all targets but those that an unfinished rollout has updated.
    pub(super) fn begin_plan(&mut self, cluster: &Cluster) {
        self.0.retain(|id, _| {
            let rollout = cluster.rollouts.get(&Rollout::service(&id.unit));
            let target = rollout
                .filter(|rollout| rollout.is_active())
                .and_then(|rollout| rollout.targets.get(id));
            target.is_some_and(|target| target.state == Progress::Done)
        });
    }

    /// Returns the crash or the failed health check of a target since it was healthy. A failure much later
    /// says little about the rollout.
    pub(super) fn find(
        &mut self,
        cluster: &Cluster,
        id: &TargetId,
        now: Duration,
    ) -> Option<RolloutFailure> {
        let state = state_of(cluster, id)?;
        let known = self.0.entry(id.clone()).or_insert(Known {
            since: now,
            restarts: state.restarts,
            crash: state.crash.clone(),
        });
        let is_new = (state.restarts, &state.crash) != (known.restarts, &known.crash);
        let is_early = now < known.since.saturating_add(MAX_SETTLE_TIME);
        let reason = match state.activity() {
            _ if is_new && !state.crash.is_empty() => state.crash.clone(),
            Activity::Unhealthy => state.explanation(),
            _ => return None,
        };
        is_early.then(|| failure_of(cluster, id, reason))
    }
}
