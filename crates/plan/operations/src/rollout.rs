//! Carries out rollouts: decides which units get another version next.
//!
//! [`RolloutPlanner::plan`] looks at every unfinished rollout and returns what to write. As in the
//! rest of the scheduler, each call compares the complete records, so that a new leader continues
//! where the previous one was interrupted.
//!
//! ```text
//! Requested ─► Running ──────────────────────────► Succeeded
//!                 │ a target fails
//!                 └──────► Restoring ────────────► Failed
//!
//! a target:  Waiting ─► Updating ─► Updated ─► Restoring ─► Restored
//!             └───► Pending ──────┘
//! ```
//!
//! A target is a unit, or a global unit on one machine. A template is a target that never runs, so that it
//! has the same version as its instances in the end. At most `UpdateParallelism=` targets are
//! `Updating` or `Restoring` at a time, and each passes the gate before it stops (`turn`).
//!
//! A rollout with a [pause](model::rollout::Pause) changes one running target, its canary. The template,
//! and targets that are stopped, pending or lost, keep their version as well.
//!
//! Services whose units depend on each other, or share a machine because of `MachineOf=`, are released
//! together if they are updated at the same time: their rollouts succeed together, and when one fails,
//! the others return to their previous versions as well.
//!
//! A lost machine does not fail a rollout and does not keep it open: a target that no machine can run
//! now gets the new version and is `Pending`. If a machine can run it before the rollout ends, it
//! must become healthy like the others.
//!
//! A rollout with an order restarts or reloads its targets in the same way (`order`). It has no way back,
//! and no ties: at the first failure it is `Failed`.

mod condition;
pub(crate) mod health;
mod order;
mod placement;
mod ties;
mod turn;
mod update;

use std::collections::BTreeSet;
use std::time::Duration;

use model::rollout::{RolloutStep, TargetId, TargetState};
use model::{Cluster, Rollout};
use unitfile::UnitName;

use health::HealthMonitor;
use scheduler::PlanContext;
use ties::{Slot, tied_services};
use turn::Turns;
pub use turn::may_change;
use update::Update;

/// Plans the steps of all rollouts.
#[derive(Debug, Default)]
pub struct RolloutPlanner {
    monitor: HealthMonitor,
    turns: Turns,
}

/// What to write now, and when to plan again.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RolloutPlan {
    /// At most one step for each rollout.
    pub steps: Vec<RolloutStep>,
    /// When to plan again even if no record changes.
    pub replan_at: Option<Duration>,
}

impl RolloutPlanner {
    /// Plans the next steps.
    pub fn plan(&mut self, cluster: &Cluster, context: &PlanContext) -> RolloutPlan {
        if cluster.rollouts.is_empty() {
            return RolloutPlan::default();
        }
        self.monitor.retain(|id| is_in_progress(cluster, id));
        self.turns.begin_plan(context.now);
        let mut steps = order::plan_orders(cluster, context, &mut self.monitor, &mut self.turns);
        for services in tied_services(cluster) {
            steps.extend(self.plan_together(cluster, context, &services));
        }
        let ended = cluster.rollouts.iter().filter(|(_, it)| !it.is_active());
        steps.extend(ended.filter_map(|(service, it)| delete_unused(cluster, service, it)));
        RolloutPlan {
            steps,
            replan_at: self
                .monitor
                .check_at
                .into_iter()
                .chain(self.turns.next_limit)
                .min(),
        }
    }

    /// Plans the next steps of tied services.
    fn plan_together(
        &mut self,
        cluster: &Cluster,
        context: &PlanContext,
        services: &[&UnitName],
    ) -> Vec<RolloutStep> {
        let mut updates: Vec<Update<'_>> = services
            .iter()
            .map(|service| Update::new(cluster, context, service, &cluster.rollouts[*service]))
            .collect();
        for update in &mut updates {
            update.observe(&mut self.monitor);
        }
        let failed = updates.iter().find(|update| update.failure().is_some());
        let failure = failed.and_then(Update::failure).cloned();
        let is_stored = failed.is_some_and(Update::is_withdrawal_stored);
        for update in &mut updates {
            if let Some(failure) = &failure
                && update.failure().is_none()
                && !(is_stored && update.is_new())
            {
                update.withdraw_with(failure);
            }
        }
        let mut slots: BTreeSet<Slot> =
            updates.iter().flat_map(Update::slots_in_progress).collect();
        for update in &mut updates {
            // a request that came after the failure waits until the others have returned
            if failure.is_none() || update.failure().is_some() {
                update.advance(&mut slots, &mut self.turns);
            }
        }
        let may_end = match failure {
            // a later leader must know that all of them return
            Some(_) => updates.iter().all(|update| {
                services.len() == 1 || update.is_withdrawal_stored() || update.is_new()
            }),
            // a paused rollout may wait for the end of one that is tied to it
            None => updates.iter().all(|it| it.is_updated() || it.is_paused()),
        };
        if may_end {
            updates.iter_mut().for_each(Update::finish);
        }
        updates.into_iter().filter_map(Update::into_step).collect()
    }
}

fn is_in_progress(cluster: &Cluster, id: &TargetId) -> bool {
    let rollout = cluster.rollouts.get(&Rollout::service(&id.unit));
    let target = rollout
        .filter(|rollout| rollout.is_active())
        .and_then(|rollout| rollout.targets.get(id));
    target.is_some_and(|target| {
        is_being_checked(target.state) || target.state == TargetState::Updated
    })
}

/// Whether a target in this state is to become healthy.
fn is_being_checked(state: TargetState) -> bool {
    matches!(
        state,
        TargetState::Updating | TargetState::Pending | TargetState::Restoring
    )
}

/// Deletes a finished rollout when none of its units exists any more.
fn delete_unused(cluster: &Cluster, service: &UnitName, rollout: &Rollout) -> Option<RolloutStep> {
    let mut units = rollout.targets.keys().map(|id| &id.unit);
    let is_unused = !units.any(|unit| cluster.units.contains_key(unit));
    is_unused.then(|| RolloutStep::deletion(service, rollout.revision))
}
