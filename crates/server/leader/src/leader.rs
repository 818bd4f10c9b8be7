//! The loop of the leader: watch the records, make a plan, commit it.
//!
//! The *mirror* is the leader's snapshot of the records, which a watch keeps current. The leader
//! waits until the mirror shows what it has committed, so that no decision is made twice.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use model::operation::Write;
use model::{ChangeSet, ChangedItem, ClaimExpiry, Cluster, MachineId};
use operations::Stage;
use records::{Leadership, LeaseMonitor, Membership, Mirror, Registry};
use scheduler::{Plan, PlanContext, PlanEvents, Planner};
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep};

use crate::burst::Burst;
use crate::check_lists::{self, CheckLists};
use crate::clock::Clock;
use crate::condition_recorder::ConditionRecorder;
use crate::end_reason::EndReason;
use crate::event_trimmer::EventTrimmer;
use crate::pace::Pace;
use crate::{Options, Status, change_log, epoch};

/// Leads the cluster until the leadership ends.
///
/// The future can be dropped at any time, since each transaction is complete in itself.
pub(crate) async fn lead(
    registry: &Registry,
    leadership: &mut Leadership,
    membership: &Membership,
    options: &Options,
    status: &watch::Sender<Status>,
) -> EndReason {
    let leader = Leader {
        registry,
        membership,
        options,
        status,
        clock: Clock::start(),
        mirror: registry.mirror().await,
        changes: ChangeSet::All,
        unresponsive: BTreeSet::new(),
        lease_monitor: LeaseMonitor::new(registry.clone()),
        pace: Pace::default(),
        planner: Planner::default(),
        operations: operations::Planner::default(),
        next_step: None,
        next_supersession: None,
        condition_recorder: ConditionRecorder::default(),
        event_trimmer: EventTrimmer::start(leadership),
        claim_expiry: ClaimExpiry::default(),
        check_lists: CheckLists::default(),
        leadership,
    };
    let Err(reason) = leader.run().await;
    reason
}

struct Leader<'a> {
    registry: &'a Registry,
    leadership: &'a mut Leadership,
    membership: &'a Membership,
    options: &'a Options,
    status: &'a watch::Sender<Status>,
    clock: Clock,
    mirror: Mirror,
    /// What has changed since the last plan.
    changes: ChangeSet,
    /// Machines that have not renewed their leases lately.
    unresponsive: BTreeSet<MachineId>,
    lease_monitor: LeaseMonitor,
    pace: Pace,
    planner: Planner,
    operations: operations::Planner,
    /// When the operations of this round need another look, even if no record changes.
    next_step: Option<Duration>,
    /// When a copy on a lost machine may be superseded, even if no record changes.
    next_supersession: Option<Duration>,
    condition_recorder: ConditionRecorder,
    event_trimmer: EventTrimmer,
    claim_expiry: ClaimExpiry,
    check_lists: CheckLists,
}

impl Leader<'_> {
    async fn run(mut self) -> Result<Infallible, EndReason> {
        let mut reconcile_timer = interval(self.options.reconcile_interval);
        reconcile_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.observe().await?;
            let must_begin_again = self.prepare().await?;
            if must_begin_again {
                continue;
            }
            let plan = self.schedule().await?;
            let revision = self.mirror.cluster().revision;
            self.list_superseded().await?;
            self.advance_operations().await?;
            self.list_checks().await?;
            // Wait only if nothing has changed meanwhile. Compare the revision too, because
            // `changes` does not list the records that only operations depend on.
            if self.changes.is_empty() && self.mirror.cluster().revision == revision {
                self.wait(&plan, &mut reconcile_timer).await;
            }
        }
    }

    /// Follows the records until it is time to plan. Fails if they name another leader.
    async fn observe(&mut self) -> Result<(), EndReason> {
        self.collect_changes().await;
        self.collect_burst().await;
        self.check_new_needs().await?;
        if self.mirror.cluster().leader.as_ref() != Some(&self.membership.machine.id) {
            return Err(EndReason::Deposed);
        }
        Ok(())
    }

    /// Writes what the scheduler must find in the records: a new epoch, the steps of drains and reboots,
    /// and the units that return to their machines. Returns whether the round must begin again.
    async fn prepare(&mut self) -> Result<bool, EndReason> {
        if let Some(epoch) = epoch::required(self.mirror.cluster(), self.leadership.epoch) {
            // Restored records may show an old deployment or drain as running. Cancel all such
            // operations first, and begin the epoch in a round that cancels nothing.
            let has_cancelled = self.advance(Stage::Abandon).await?;
            if !has_cancelled {
                Box::pin(self.begin_epoch(epoch)).await?;
            }
            return Ok(true);
        }
        let has_written = self.advance(Stage::Machines).await?;
        if has_written {
            return Ok(true);
        }
        self.check_unresponsive().await;
        self.recall_units().await
    }

    /// Decides which unit belongs on which machine, and writes that with its events.
    async fn schedule(&mut self) -> Result<Plan, EndReason> {
        let plan = self.plan();
        self.commit(&plan).await?;
        self.condition_recorder
            .record(
                self.registry,
                self.leadership,
                self.mirror.cluster(),
                &plan,
                &self.planner,
            )
            .await;
        self.event_trimmer
            .update(self.mirror.event_records_written());
        self.delete_expired_claims().await;
        Ok(plan)
    }

    /// Tells the machines which connections to end. A failure is only logged, so that units are still
    /// scheduled.
    async fn list_superseded(&mut self) -> Result<(), EndReason> {
        if !self.options.has_real_machines {
            return Ok(());
        }
        let plan = scheduler::supersede(self.mirror.cluster(), self.clock.now());
        self.next_supersession = plan.replan_at;
        let write = self
            .leadership
            .put_superseded(&plan.entries, &plan.obsolete);
        match write.await {
            Ok(revision) => self.follow_until(revision).await,
            Err(error) => {
                tracing::warn!(%error, "cannot list the superseded units");
                Ok(())
            }
        }
    }

    /// Takes the next steps of deployments, rollouts and other operations.
    async fn advance_operations(&mut self) -> Result<(), EndReason> {
        self.next_step = self.pace.deployments_wait_until(self.clock.now());
        if self.next_step.is_none() {
            self.advance(Stage::Sets).await?;
        }
        self.advance(Stage::Services).await?;
        self.advance(Stage::Steps).await.map(drop)
    }

    /// Tells each machine what to check for its units.
    async fn list_checks(&mut self) -> Result<(), EndReason> {
        let lists = self
            .check_lists
            .individual(self.mirror.cluster(), self.clock.now());
        self.write_checks(&lists).await
    }

    /// Follows the records until the next plan is due.
    async fn collect_changes(&mut self) {
        while let Some(due) = self.pace.schedule_waits_until(self.clock.now()) {
            tokio::select! {
                changes = self.mirror.changed() => self.changes.merge(changes),
                () = self.clock.sleep_until(Some(due)) => {}
            }
        }
    }

    /// Follows the records while many units arrive, unless a machine is lost.
    async fn collect_burst(&mut self) {
        let Some(mut burst) = Burst::begin(self.mirror.cluster(), &self.changes, self.clock.now())
        else {
            return;
        };
        while !has_lost_machine(self.mirror.cluster(), &self.changes) {
            tokio::select! {
                biased;
                () = self.clock.sleep_until(Some(burst.end)) => return,
                changes = self.mirror.changed() => {
                    burst.observe(self.mirror.cluster(), &changes, self.clock.now());
                    self.changes.merge(changes);
                }
            }
        }
    }

    /// Asks the machines whether they have the programs, files and users that no unit has needed
    /// before, and gives them a moment to answer.
    async fn check_new_needs(&mut self) -> Result<(), EndReason> {
        if !self.options.has_real_machines {
            return Ok(());
        }
        let lists = self
            .check_lists
            .shared(self.mirror.cluster(), self.clock.now());
        self.write_checks(&lists).await?;
        let deadline = self.clock.now() + check_lists::PATIENCE;
        while !lists.is_empty() && check_lists::are_results_missing(self.mirror.cluster()) {
            tokio::select! {
                changes = self.mirror.changed() => self.changes.merge(changes),
                () = self.clock.sleep_until(Some(deadline)) => break,
            }
        }
        Ok(())
    }

    /// Writes the lists of checks. A failure is only logged, so that units are still scheduled.
    async fn write_checks(&mut self, lists: &check_lists::Changes) -> Result<(), EndReason> {
        match self.leadership.put_checks(lists).await {
            Ok(revision) => self.follow_until(revision).await,
            Err(error) => {
                tracing::warn!(%error, "cannot list the checks of the machines");
                Ok(())
            }
        }
    }

    async fn begin_epoch(&mut self, epoch: u64) -> Result<(), EndReason> {
        let settle_time = self.membership.ttl.max(epoch::MIN_SETTLE_TIME);
        epoch::begin(
            self.registry,
            self.leadership,
            &mut self.mirror,
            epoch,
            settle_time,
        )
        .await?;
        self.mirror = self.registry.mirror().await;
        self.changes = ChangeSet::All;
        Ok(())
    }

    /// When a machine is lost, finds out which others are no longer responding: their leases may be
    /// about to expire as well.
    async fn check_unresponsive(&mut self) {
        let is_needed =
            has_lost_machine(self.mirror.cluster(), &self.changes) || !self.unresponsive.is_empty();
        if is_needed {
            self.unresponsive = self.lease_monitor.unresponsive(self.mirror.leases()).await;
        }
    }

    /// Gives units back to machines that have returned. Returns whether there were any.
    async fn recall_units(&mut self) -> Result<bool, EndReason> {
        let plan = Plan {
            changes: scheduler::recall(self.mirror.cluster(), &self.plan_context()),
            ..Plan::default()
        };
        if plan.changes.is_empty() {
            return Ok(false);
        }
        // `commit` clears `self.changes`, which the planner has not seen yet, so set them aside
        let unplanned = std::mem::take(&mut self.changes);
        self.commit(&plan).await?;
        self.changes.merge(unplanned);
        Ok(true)
    }

    fn plan_context(&self) -> PlanContext {
        PlanContext {
            now: self.clock.now(),
            brake_percent: self.options.brake_percent,
            unresponsive: self.unresponsive.clone(),
        }
    }

    fn plan(&mut self) -> Plan {
        let context = self.plan_context();
        let started = Instant::now();
        let cluster = self.mirror.cluster();
        let plan = self.planner.plan(cluster, &self.changes, &context);
        self.pace
            .schedule_planned(context.now, cluster.machines.len());
        let had_mass_failure = self.status.borrow().mass_failure;
        change_log::log_mass_failure(had_mass_failure, plan.mass_failure);
        self.status
            .send_modify(|status| status.planned(started.elapsed(), &plan));
        plan
    }

    /// Commits a plan, and waits until the snapshot shows it.
    ///
    /// A plan from an older snapshot would repeat the same decisions. `changes` then has what
    /// changed in the meantime.
    async fn commit(&mut self, plan: &Plan) -> Result<(), EndReason> {
        self.changes = ChangeSet::default();
        if plan.changes.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let events = PlanEvents::new(self.mirror.cluster(), plan);
        let events_for_change = |index| events.for_change(index);
        let result = self
            .leadership
            .commit_with_events(&plan.changes, &events_for_change)
            .await;
        let committed = result.inspect_err(|_| {
            self.status
                .send_modify(|status| status.commit_failed(&plan.changes));
        })?;
        plan.changes.iter().for_each(change_log::log_change);
        self.status
            .send_modify(|status| status.committed(&plan.changes, started.elapsed()));

        self.follow_until(committed.revision).await
    }

    /// Waits until the snapshot shows a revision that this leader has written.
    async fn follow_until(&mut self, revision: i64) -> Result<(), EndReason> {
        while self.mirror.cluster().revision < revision {
            let previous_revision = self.mirror.cluster().revision;
            let changes = self.mirror.changed().await;
            self.changes.merge(changes);
            // Stop waiting after a rollback, because the revision may never be reached.
            if self.mirror.cluster().revision < previous_revision {
                return Err(EndReason::Rollback);
            }
        }
        Ok(())
    }

    /// Plans a stage of the operations, and writes it. Returns whether a record has changed.
    ///
    /// A write has no effect if a client has changed one of its records meanwhile. That change leads
    /// to another plan.
    async fn advance(&mut self, stage: Stage) -> Result<bool, EndReason> {
        let (cluster, context) = (self.mirror.cluster(), self.plan_context());
        let can_lose_machine = &*self.options.can_lose_machine;
        let plan = self
            .operations
            .plan(stage, cluster, &self.changes, &context, can_lose_machine);
        self.next_step = self.next_step.into_iter().chain(plan.replan_at).min();
        if stage == Stage::Sets {
            self.pace
                .deployments_planned(self.clock.now(), &plan.writes);
        }
        // the revision of the latest successful write; 0 without one
        let mut written = 0;
        for write in &plan.writes {
            match self.leadership.advance(write, cluster).await {
                Ok(Some(revision)) => {
                    change_log::log_write(write);
                    if let Write::Rollout(step, _) = write {
                        self.status
                            .send_modify(|status| status.rollout_advanced(step));
                    }
                    written = revision;
                }
                Ok(None) => {}
                Err(error) if error.is_unreachable() => return Err(error.into()),
                // only log any other error, such as a record that is too large: the rest of the
                // cluster does not depend on it
                Err(error) => tracing::error!(?stage, %error, "cannot advance an operation"),
            }
        }
        self.follow_until(written).await?;
        Ok(written > 0)
    }

    /// Deletes the claims of lost machines that must have stopped the claimed units by now.
    async fn delete_expired_claims(&mut self) {
        let now = self.clock.now();
        for (unit, claim) in self.claim_expiry.expired(self.mirror.cluster(), now) {
            let machine = &claim.machine;
            match self.leadership.expire_claim(&unit, &claim).await {
                Ok(_) => tracing::info!(%unit, %machine, "deleted the claim of a lost machine"),
                Err(error) => tracing::warn!(%unit, %machine, %error, "cannot delete a claim"),
            }
        }
    }

    /// Waits until there is a reason to plan again.
    async fn wait(&mut self, plan: &Plan, reconcile_timer: &mut Interval) {
        let next_lists = self.check_lists.due(self.mirror.cluster());
        tokio::select! {
            changes = self.mirror.changed() => self.changes = changes,
            () = self.clock.sleep_until(next_lists) => {}
            () = self.condition_recorder.ready() => {}
            () = self.clock.sleep_until(plan.replan_at) => {}
            () = self.clock.sleep_until(self.next_step) => {}
            () = self.clock.sleep_until(self.next_supersession) => {}
            () = self.clock.sleep_until(self.claim_expiry.next_expiry()) => {}
            () = sleep(LeaseMonitor::RECHECK_INTERVAL), if !self.unresponsive.is_empty() => {}
            _ = reconcile_timer.tick() => {}
        }
    }
}

/// Whether one of the changed machines was lost without having announced it.
fn has_lost_machine(cluster: &Cluster, changes: &ChangeSet) -> bool {
    let is_lost = |machine: &MachineId| {
        let record = cluster.lost_machines.get(machine);
        let announced = record.is_some_and(|record| record.announced);
        !cluster.machines.contains_key(machine)
            && cluster.scheduled_generations.contains_key(machine)
            && !announced
    };
    match changes {
        ChangeSet::All => cluster.scheduled_generations.keys().any(is_lost),
        ChangeSet::Items(items) => items
            .iter()
            .any(|item| matches!(item, ChangedItem::Machine(machine) if is_lost(machine))),
    }
}
