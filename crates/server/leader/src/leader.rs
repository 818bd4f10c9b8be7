//! The loop of the leader: watch the records, make a plan, commit it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use model::maintenance::MaintenanceStep;
use model::rollout::RolloutStep;
use model::{ChangeSet, ChangedItem, ClaimExpiry, Cluster, MachineId};
use operations::{
    DeploymentPlanner, MaintenancePlanner, OperationPlan, OperationPlanner, RolloutPlanner,
    withdrawn_credentials,
};
use records::{Leadership, LeaseMonitor, Membership, Mirror, Registry};
use scheduler::{Plan, PlanContext, PlanEvents, Planner};
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep};

use crate::clock::Clock;
use crate::condition_recorder::ConditionRecorder;
use crate::end_reason::EndReason;
use crate::event_trimmer::EventTrimmer;
use crate::{Options, Status, change_log, epoch};

/// Some work of each plan grows with the number of machines, and so does the number of changes. Plans
/// are therefore this far apart for each machine, and the changes in between share one.
const PLAN_INTERVAL_PER_MACHINE: Duration = Duration::from_micros(100);

/// Shorter intervals are below the resolution of the timer.
const MIN_PLAN_INTERVAL: Duration = Duration::from_millis(2);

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
        next_plan: None,
        planner: Planner::default(),
        maintenance_planner: MaintenancePlanner::default(),
        deployment_planner: DeploymentPlanner::default(),
        rollout_planner: RolloutPlanner::default(),
        operation_planner: OperationPlanner::default(),
        condition_recorder: ConditionRecorder::default(),
        event_trimmer: EventTrimmer::start(leadership),
        claim_expiry: ClaimExpiry::default(),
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
    /// The earliest time of the next plan, by `clock`.
    next_plan: Option<Duration>,
    planner: Planner,
    maintenance_planner: MaintenancePlanner,
    deployment_planner: DeploymentPlanner,
    rollout_planner: RolloutPlanner,
    operation_planner: OperationPlanner,
    condition_recorder: ConditionRecorder,
    event_trimmer: EventTrimmer,
    claim_expiry: ClaimExpiry,
}

impl Leader<'_> {
    async fn run(mut self) -> Result<Infallible, EndReason> {
        let mut reconcile_timer = interval(self.options.reconcile_interval);
        reconcile_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.collect_changes().await;
            if self.mirror.cluster().leader.as_ref() != Some(&self.membership.machine.id) {
                return Err(EndReason::Deposed);
            }
            if let Some(epoch) = epoch::required(self.mirror.cluster(), self.leadership.epoch) {
                let abandoned = OperationPlanner::abandon(self.mirror.cluster(), self.clock.now());
                Box::pin(self.write_operations(&abandoned)).await?;
                if !self.abandon_maintenance().await? {
                    Box::pin(self.begin_epoch(epoch)).await?;
                }
                continue;
            }
            if self.advance_maintenance().await? {
                continue;
            }
            self.check_unresponsive().await;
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
            let revision = self.mirror.cluster().revision;
            let next_deployment_step = Box::pin(self.advance_deployments()).await?;
            let next_rollout_step = self.advance_rollouts().await?;
            let next_operation_step = Box::pin(self.advance_operations()).await?;
            // `changes` does not list the records of sets, which only deployments depend on
            if self.changes.is_empty() && self.mirror.cluster().revision == revision {
                let next_step = next_deployment_step.into_iter().chain(next_rollout_step);
                let next_step = next_step.chain(next_operation_step);
                self.wait(&plan, next_step.min(), &mut reconcile_timer)
                    .await;
            }
        }
    }

    /// Follows the records until the next plan is due.
    async fn collect_changes(&mut self) {
        while self.next_plan.is_some_and(|due| self.clock.now() < due) {
            tokio::select! {
                changes = self.mirror.changed() => self.changes.merge(changes),
                () = self.clock.sleep_until(self.next_plan) => {}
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
        let machines = u32::try_from(cluster.machines.len()).unwrap_or(u32::MAX);
        let interval = PLAN_INTERVAL_PER_MACHINE * machines;
        self.next_plan = (interval >= MIN_PLAN_INTERVAL).then(|| context.now + interval);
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
            // After a rollback, the revision may never be reached.
            if self.mirror.cluster().revision < previous_revision {
                return Err(EndReason::Rollback);
            }
        }
        Ok(())
    }

    /// Writes the next step of a reboot, or of the return of units. Returns whether there was one.
    async fn advance_maintenance(&mut self) -> Result<bool, EndReason> {
        let (cluster, context) = (self.mirror.cluster(), self.plan_context());
        let can_lose_machine = &*self.options.can_lose_machine;
        let planner = &mut self.maintenance_planner;
        let step = planner.plan(cluster, &self.changes, &context, can_lose_machine);
        self.write_maintenance(step).await
    }

    async fn abandon_maintenance(&mut self) -> Result<bool, EndReason> {
        let (cluster, context) = (self.mirror.cluster(), self.plan_context());
        let step = self.maintenance_planner.abandon(cluster, &context);
        self.write_maintenance(step).await
    }

    async fn write_maintenance(
        &mut self,
        step: Option<MaintenanceStep>,
    ) -> Result<bool, EndReason> {
        let Some(step) = step else {
            return Ok(false);
        };
        match self.leadership.advance_maintenance(&step).await {
            Ok(Some(revision)) => self.follow_until(revision).await.map(|()| true),
            Ok(None) => Ok(false),
            Err(error) if error.is_unreachable() => Err(error.into()),
            // such as a record that is too large: the schedule does not depend on it
            Err(error) => {
                tracing::error!(%error, "cannot advance maintenance");
                Ok(false)
            }
        }
    }

    /// Writes the next steps of all deployments. Returns when to look at them again even if no record
    /// changes.
    async fn advance_deployments(&mut self) -> Result<Option<Duration>, EndReason> {
        let context = self.plan_context();
        let cluster = self.mirror.cluster();
        let plan = self.deployment_planner.plan(cluster, &context);
        for id in &plan.abandoned {
            let deletion = self
                .leadership
                .delete_abandoned_deployment(id, cluster.revision);
            if let Err(error) = deletion.await {
                tracing::warn!(%id, %error, "cannot delete an abandoned deployment");
            }
        }
        for step in &plan.steps {
            match self.leadership.advance_deployment(step).await {
                Ok(Some(revision)) => {
                    change_log::log_deployment_step(step);
                    self.follow_until(revision).await?;
                }
                Ok(None) => {}
                Err(error) if error.is_unreachable() => return Err(error.into()),
                Err(error) => {
                    tracing::error!(set = %step.set, %error, "cannot advance a deployment");
                }
            }
        }
        Ok(plan.replan_at)
    }

    /// Writes the next steps of all rollouts. Returns when to look at them again even if no record
    /// changes.
    ///
    /// A step fails if a client has changed one of its records meanwhile. The change leads to
    /// another step.
    async fn advance_rollouts(&mut self) -> Result<Option<Duration>, EndReason> {
        let context = self.plan_context();
        let plan = self.rollout_planner.plan(self.mirror.cluster(), &context);
        for step in &plan.steps {
            match Box::pin(self.advance_rollout(step)).await {
                Ok(Some(revision)) => {
                    change_log::log_rollout_step(step);
                    self.status
                        .send_modify(|status| status.rollout_advanced(step));
                    self.follow_until(revision).await?;
                }
                Ok(None) => {}
                Err(error) if error.is_unreachable() => return Err(error.into()),
                // such as a record that is too large: the rest of the cluster does not depend on it
                Err(error) => {
                    tracing::error!(service = %step.service, %error, "cannot advance a rollout");
                }
            }
        }
        Ok(plan.replan_at)
    }

    async fn advance_rollout(&self, step: &RolloutStep) -> Result<Option<i64>, records::Error> {
        // first, because a later leader only repeats the step if it is not written
        if let Some(withdrawal) = withdrawn_credentials(self.mirror.cluster(), step) {
            self.leadership.withdraw_credentials(&withdrawal).await?;
        }
        self.leadership
            .advance_rollout(step, self.mirror.cluster())
            .await
    }

    /// Writes the next steps of `scale` and `rebalance`, and hastens overdue drains. Returns when to look at
    /// them again even if no record changes.
    async fn advance_operations(&mut self) -> Result<Option<Duration>, EndReason> {
        let context = self.plan_context();
        let plan = self.operation_planner.plan(self.mirror.cluster(), &context);
        self.write_operations(&plan).await?;
        Ok(plan.replan_at)
    }

    async fn write_operations(&mut self, plan: &OperationPlan) -> Result<(), EndReason> {
        let mut results = Vec::new();
        for machine in &plan.overdue_drains {
            results.push(
                self.leadership
                    .hasten_drain(machine, self.mirror.cluster())
                    .await,
            );
        }
        for write in &plan.writes {
            results.push(self.leadership.advance_operation(write).await);
        }
        for result in results {
            match result {
                Ok(Some(revision)) => self.follow_until(revision).await?,
                Ok(None) => {}
                Err(error) if error.is_unreachable() => return Err(error.into()),
                Err(error) => tracing::error!(%error, "cannot advance an operation"),
            }
        }
        Ok(())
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
    async fn wait(
        &mut self,
        plan: &Plan,
        next_step: Option<Duration>,
        reconcile_timer: &mut Interval,
    ) {
        tokio::select! {
            changes = self.mirror.changed() => self.changes = changes,
            () = self.condition_recorder.ready() => {}
            () = self.clock.sleep_until(plan.replan_at) => {}
            () = self.clock.sleep_until(next_step) => {}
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
