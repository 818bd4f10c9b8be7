//! Carries out rollouts: decides which units get another version next.
//!
//! [`RolloutPlanner::plan`] looks at every unfinished rollout and returns what to write. As in the
//! rest of the scheduler, each call compares the complete records, so that a new leader continues
//! where the previous one was interrupted.
//!
//! The states of a rollout, and below them the states of each of its targets:
//!
//! ```text
//! Requested ─► Running ──────────────────────────► Succeeded
//!                 │ a target fails
//!                 └──────► Restoring ────────────► Failed
//!
//! a target:  Waiting ─► InProgress ─► Done ─► RollingBack ─► RolledBack
//!             └───► Pending ────────┘
//! ```
//!
//! A target is a unit, or a global unit on one machine. A template is a target that never runs, so that it
//! has the same version as its instances in the end. At most `UpdateParallelism=` targets are
//! `InProgress` or `RollingBack` at a time, and each asks the disruption budget before it stops
//! (`turn`).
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

mod blue_green;
mod crashes;
mod order;
mod placement;
mod stand_in;
mod step;
mod ties;
mod turn;
mod update;
mod withdraw;

use std::collections::BTreeSet;
use std::time::Duration;

use model::operation::Edit;
use model::rollout::RolloutStep;
use model::{Cluster, Rollout};
use unitfile::UnitName;

use crate::observe::{Memory, Observer};
use crashes::Crashes;
use scheduler::PlanContext;
use stand_in::{Cover, StandIns};
use step::Step;
use ties::{Slot, tied_services};
pub use turn::may_change;

/// Plans the steps of all rollouts.
#[derive(Debug, Default)]
pub struct RolloutPlanner {
    memory: Memory,
    crashes: Crashes,
}

/// What to write now, and when to plan again.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RolloutPlan {
    /// At most one step for each rollout.
    pub steps: Vec<RolloutStep>,
    /// The stand-ins to start and to destroy.
    pub stand_ins: Vec<Edit>,
    /// When to plan again even if no record changes.
    pub replan_at: Option<Duration>,
}

impl RolloutPlanner {
    /// Plans the next steps.
    pub fn plan(&mut self, cluster: &Cluster, context: &PlanContext) -> RolloutPlan {
        let mut observer = Observer::new(cluster, context, &mut self.memory);
        self.crashes.begin_plan(cluster);
        let mut stand_ins = StandIns::new();
        let mut steps = order::plan_orders(&mut observer, &mut self.crashes, &mut stand_ins);
        for services in tied_services(cluster) {
            steps.extend(plan_together(
                &mut observer,
                &mut self.crashes,
                &mut stand_ins,
                &services,
            ));
        }
        let ended = cluster
            .rollouts
            .iter()
            .filter(|(_, rollout)| !rollout.is_active());
        steps.extend(
            ended.filter_map(|(service, rollout)| delete_unused(cluster, service, rollout)),
        );
        RolloutPlan {
            steps,
            stand_ins: stand_in::converge(&observer, &stand_ins),
            replan_at: observer.finish(),
        }
    }
}

/// Plans the next steps of tied services.
fn plan_together(
    observer: &mut Observer<'_>,
    crashes: &mut Crashes,
    stand_ins: &mut StandIns,
    services: &[&UnitName],
) -> Vec<RolloutStep> {
    let (cluster, now) = (observer.cluster, observer.now());
    let mut updates: Vec<Step<'_>> = services
        .iter()
        .map(|service| Step::new(cluster, now, service, &cluster.rollouts[*service]))
        .collect();
    // no service advances while one of them waits for its stand-ins
    let mut are_stand_ins_ready = true;
    for update in &mut updates {
        update.observe(observer, crashes);
        are_stand_ins_ready &= update.advance_cover(observer, stand_ins) != Cover::Missing;
    }
    let has_failed = updates.iter().any(|update| update.failure().is_some());
    spread_failure(&mut updates);
    if are_stand_ins_ready {
        advance_together(observer, &mut updates, has_failed);
    }
    if may_end(&updates, has_failed)
        && updates
            .iter()
            .all(|update| update.is_without_stand_in(observer))
    {
        updates.iter_mut().for_each(Step::finish);
    }
    updates.into_iter().filter_map(Step::into_step).collect()
}

/// Fails all tied rollouts if one of them has failed. A later request is spared: if the rollback of
/// `web` is already recorded and the rollout of `web-log` has not begun, that rollout only waits.
fn spread_failure(updates: &mut [Step<'_>]) {
    let failed = updates.iter().find(|update| update.failure().is_some());
    let is_rollback_recorded = failed.is_some_and(Step::is_withdrawal_stored);
    let Some(failure) = failed.and_then(Step::failure).cloned() else {
        return;
    };
    for update in updates {
        let is_later_request = is_rollback_recorded && update.is_new();
        if update.failure().is_none() && !is_later_request {
            update.fail_with(&failure);
        }
    }
}

/// Changes the next targets of tied rollouts. After a failure, only the rollbacks advance.
fn advance_together(observer: &mut Observer<'_>, updates: &mut [Step<'_>], has_failed: bool) {
    // A slot is the targets that change together, such as `web@2` and `web-log@2`. The disruption
    // budget reads the records, and with outdated ones would admit only a part of a slot.
    let awaits_records = updates.len() > 1
        && updates
            .iter()
            .any(|update| update.rollout.targets != update.previous.targets);
    let may_go_forward = !has_failed && !awaits_records;
    let mut slots: BTreeSet<Slot> = updates.iter().flat_map(Step::slots_in_progress).collect();
    for update in updates {
        let is_rolling_back = update.failure().is_some();
        if may_go_forward || is_rolling_back {
            update.advance(&mut slots, observer);
        }
    }
}

/// Whether tied rollouts no longer have to wait for each other before they end.
fn may_end(updates: &[Step<'_>], has_failed: bool) -> bool {
    let is_alone = updates.len() == 1;
    let mut updates = updates.iter();
    if has_failed {
        // end only after all rollbacks are recorded, so that a later leader continues them
        is_alone || updates.all(|update| update.is_withdrawal_stored() || update.is_new())
    } else {
        // do not wait for a paused rollout, which may itself wait for the end of a tied rollout
        updates.all(|update| update.is_updated() || update.is_paused())
    }
}

/// Deletes a finished rollout when none of its units exists any more.
fn delete_unused(cluster: &Cluster, service: &UnitName, rollout: &Rollout) -> Option<RolloutStep> {
    let mut units = rollout.targets.keys().map(|id| &id.unit);
    let is_unused = !units.any(|unit| cluster.units.contains_key(unit));
    is_unused.then(|| RolloutStep::deletion(service, rollout.revision))
}
