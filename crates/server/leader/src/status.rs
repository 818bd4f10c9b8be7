//! What the engine is doing and has done, for metrics and the API.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use model::rollout::RolloutStep;
use model::{Change, EvictionReason, Phase};
use scheduler::Plan;
use tokio::time::Instant;
use unitfile::UnitName;

use crate::end_reason::EndReason;

/// What the engine of one machine is doing and has done. Counters are never reset.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// When this machine was elected leader; none while it does not lead.
    pub leader_since: Option<Instant>,
    /// The same moment by the system clock, which may have been changed since.
    pub leader_since_time: Option<SystemTime>,
    /// How often this machine was elected leader.
    pub elections: u64,
    /// How many plans it has made.
    pub plans: u64,
    /// How long it took to make them, in total.
    pub total_plan_time: Duration,
    /// How long it took to make the last plan.
    pub last_plan_time: Duration,
    /// How long it took to commit the last plan that had changes.
    pub last_commit_time: Duration,
    /// How many changes it has committed.
    pub changes: u64,
    /// How many leaderships ended because a plan could not be committed.
    pub commit_failures: u64,
    /// The pending units as of the last plan; none while this machine does not lead.
    pub pending: Arc<Vec<UnitName>>,
    /// Whether the mass-failure protection keeps units on lost machines, as of the last plan.
    pub mass_failure: bool,
    /// How often a unit could not stay on its machine or could not be placed.
    pub reconcile_failures: ReconcileFailures,
    /// How many assignments were committed.
    pub tasks: TaskCounts,
    /// How many assignments could not be committed.
    pub failed_tasks: TaskCounts,
    /// How many rollouts have ended.
    pub rollouts: RolloutCounts,
}

/// How often a unit could not stay on its machine or could not be placed, by cause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReconcileFailures {
    /// The machine was lost.
    pub machine_lost: u64,
    /// The machine may no longer run the unit.
    pub machine_refused: u64,
    /// No machine may run the unit. A pending unit is counted once.
    pub no_machine: u64,
}

/// Rollouts that ended while this machine led.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RolloutCounts {
    /// All units got the new version.
    pub succeeded: u64,
    /// The previous version was restored.
    pub failed: u64,
}

/// Changes to the schedule as fleet 1.0 counts them. A move counts as both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// Units assigned to a machine.
    pub assign: u64,
    /// Units taken off a machine.
    pub unassign: u64,
}

impl Status {
    pub(crate) fn elected(&mut self) {
        self.leader_since = Some(Instant::now());
        self.leader_since_time = Some(SystemTime::now());
        self.elections += 1;
    }

    pub(crate) fn leadership_ended(&mut self, reason: &EndReason) {
        self.leader_since = None;
        self.leader_since_time = None;
        self.pending = Arc::default();
        self.mass_failure = false;
        self.commit_failures += u64::from(matches!(reason, EndReason::CommitFailed(_)));
    }

    pub(crate) fn planned(&mut self, plan_time: Duration, plan: &Plan) {
        self.plans += 1;
        self.total_plan_time += plan_time;
        self.last_plan_time = plan_time;
        self.mass_failure = plan.mass_failure;
        for change in &plan.changes {
            self.reconcile_failures.count_eviction(change);
        }
        if !Arc::ptr_eq(&self.pending, &plan.pending) {
            let previous: BTreeSet<&UnitName> = self.pending.iter().collect();
            let newly_pending = plan.pending.iter().filter(|unit| !previous.contains(unit));
            self.reconcile_failures.no_machine += newly_pending.count() as u64;
            self.pending = plan.pending.clone();
        }
    }

    pub(crate) fn committed(&mut self, changes: &[Change], commit_time: Duration) {
        self.changes += changes.len() as u64;
        self.last_commit_time = commit_time;
        self.tasks.add(changes);
    }

    pub(crate) fn rollout_advanced(&mut self, step: &RolloutStep) {
        match step.rollout.as_ref().map(|rollout| rollout.phase) {
            Some(Phase::Succeeded) => self.rollouts.succeeded += 1,
            Some(Phase::Failed) => self.rollouts.failed += 1,
            _ => {}
        }
    }

    pub(crate) fn commit_failed(&mut self, changes: &[Change]) {
        self.failed_tasks.add(changes);
    }
}

impl ReconcileFailures {
    fn count_eviction(&mut self, change: &Change) {
        let (Change::Move { reason, .. } | Change::Unassign { reason, .. }) = change else {
            return;
        };
        match reason {
            EvictionReason::NotDesired | EvictionReason::PredecessorReturned => {}
            EvictionReason::MachineLost => self.machine_lost += 1,
            EvictionReason::Refused(_) => self.machine_refused += 1,
        }
    }
}

impl TaskCounts {
    fn add(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Assign { .. } => self.assign += 1,
                Change::Unassign { .. } => self.unassign += 1,
                Change::Move { .. } => {
                    self.assign += 1;
                    self.unassign += 1;
                }
                _ => {}
            }
        }
    }
}
