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
use stand_in::StandIns;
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
    // no service advances while one of them waits for the extra instances that serve during its
    // update
    let mut has_cover = true;
    for update in &mut updates {
        update.observe(observer, crashes);
        has_cover &= update.has_cover(observer, stand_ins);
    }
    // One failure fails all tied services. A rollout that has not begun is spared if the rollback
    // is already in the records.
    let failed = updates.iter().find(|update| update.failure().is_some());
    let failure = failed.and_then(Step::failure).cloned();
    let is_rollback_recorded = failed.is_some_and(Step::is_withdrawal_stored);
    for update in &mut updates {
        if let Some(failure) = &failure
            && update.failure().is_none()
            && !(is_rollback_recorded && update.is_new())
        {
            update.fail_with(failure);
        }
    }
    // Advance tied services only once the states of all their targets are recorded. A slot is the
    // targets that change together, such as `web@2` and `web-log@2`. The disruption budget reads
    // the records, and with outdated ones would admit only a part of a slot.
    let is_recorded = services.len() == 1
        || updates
            .iter()
            .all(|update| update.rollout.targets == update.previous.targets);
    let mut slots: BTreeSet<Slot> = updates.iter().flat_map(Step::slots_in_progress).collect();
    for update in &mut updates {
        // a request that came after the failure waits until the other services are rolled back
        if has_cover && ((failure.is_none() && is_recorded) || update.failure().is_some()) {
            update.advance(&mut slots, observer);
        }
    }
    let may_end = match failure {
        // end only after all rollbacks are recorded, so that a later leader continues them
        Some(_) => updates
            .iter()
            .all(|update| services.len() == 1 || update.is_withdrawal_stored() || update.is_new()),
        // do not wait for a paused rollout, which may itself wait for the end of a tied rollout
        None => updates
            .iter()
            .all(|update| update.is_updated() || update.is_paused()),
    };
    if may_end
        && updates
            .iter()
            .all(|update| update.is_without_stand_in(observer))
    {
        updates.iter_mut().for_each(Step::finish);
    }
    updates.into_iter().filter_map(Step::into_step).collect()
}

/// Deletes a finished rollout when none of its units exists any more.
fn delete_unused(cluster: &Cluster, service: &UnitName, rollout: &Rollout) -> Option<RolloutStep> {
    let mut units = rollout.targets.keys().map(|id| &id.unit);
    let is_unused = !units.any(|unit| cluster.units.contains_key(unit));
    is_unused.then(|| RolloutStep::deletion(service, rollout.revision))
}
