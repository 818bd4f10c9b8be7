//! Follows the machine's schedule, and publishes the states of its units.
//!
//! Everything that happens wakes one loop: a new schedule, a changed unit in systemd, the result of a
//! background task, a renewed lease, or the time that the latest plan has named. The planner then looks
//! at the complete state, so that no event is needed to be correct.
//!
//! The *epoch* increases after each rollback of the store, so a schedule of an earlier epoch is
//! outdated. An *orphan* is a unit that the schedule neither assigns nor removes; it keeps running.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agent_plan::{Basis, Intent, Intents};
use os::pace::Pace;
use records::{Membership, ScheduleWatch};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

use crate::agent::{Agent, AgentError};
use crate::driver::Driver;
use crate::event_queue::Cause;
use crate::failure::with_causes;
use crate::last_schedule::UnitsToSave;
use crate::task_result::TaskResult;
use crate::unit_files::ProvisionalUnits;

/// The pause after each reconciliation. The published states do not follow systemd meanwhile.
const PACE: Pace = Pace {
    factor: 3,
    shortest: Duration::ZERO,
    longest: Duration::from_millis(500),
};
/// The loop pauses this much longer for each waiting start after the first, so that one plan
/// handles the results of several starts.
const PAUSE_PER_START: Duration = Duration::from_millis(1);
const MAX_COUNTED_STARTS: u32 = 100;
/// Pauses below the resolution of the timer are skipped.
const MIN_PAUSE: Duration = Duration::from_millis(1);

/// The schedule of this machine, and the driver that follows it.
pub(crate) struct Reconciler {
    agent: Arc<Agent>,
    driver: Driver,
    schedule: ScheduleWatch,
    memberships: watch::Receiver<Membership>,
    /// The schedule as the planner takes it.
    intents: Intents,
    /// What is saved for a boot without the cluster.
    units_to_save: watch::Sender<UnitsToSave>,
    provisional: ProvisionalUnits,
    /// Orphaned units that were logged.
    orphans: BTreeSet<UnitName>,
    /// Whether the lease had not been renewed in time at the last reconciliation.
    lease_overdue: bool,
    /// The latest rollback of the store that was handled.
    handled_rollback: Option<Instant>,
}

impl Reconciler {
    /// Adopts the units of an earlier agent, and publishes their states.
    pub(crate) async fn adopt(
        agent: &Arc<Agent>,
        memberships: watch::Receiver<Membership>,
    ) -> Result<Self, AgentError> {
        let machine = memberships.borrow().machine.id.clone();
        let schedule = agent.registry.watch_schedule(&machine).await;
        let mut reconciler = Reconciler {
            agent: Arc::clone(agent),
            handled_rollback: agent.registry.last_rollback(),
            driver: Driver::adopt(agent, Some(machine)).await?,
            schedule,
            memberships,
            intents: Intents::default(),
            units_to_save: watch::Sender::default(),
            provisional: ProvisionalUnits::read(&agent.files.directories),
            orphans: BTreeSet::new(),
            lease_overdue: false,
        };
        tracing::info!(
            units = reconciler.driver.machine.versions().count(),
            "adopting units"
        );
        reconciler.read_schedule();
        reconciler.publish();
        agent.publisher.end_baseline();
        reconciler.recover_claims();
        Ok(reconciler)
    }

    /// Returns the channel on which background tasks report their results.
    pub(crate) fn result_sender(&self) -> mpsc::UnboundedSender<TaskResult> {
        self.driver.result_sender()
    }

    /// Returns the schedule as far as it has to be saved.
    pub(crate) fn units_to_save(&self) -> watch::Receiver<UnitsToSave> {
        self.units_to_save.subscribe()
    }

    /// Reconciles after each event. Never returns.
    pub(crate) async fn run(&mut self) {
        self.reconcile();
        // The first plan has marked the start requests and orders that it found. From now on, a
        // unit without such a mark has had no request.
        if let Err(error) = self.agent.files.begin_marking_requests() {
            tracing::warn!(error = %with_causes(&error), "cannot write launch mark");
        }
        loop {
            self.handle_event().await;
            let started = Instant::now();
            self.reconcile();
            let starts = u32::try_from(self.driver.machine.waiting_starts()).unwrap_or(u32::MAX);
            self.agent.publisher.expect_starts(starts);
            let further_starts = starts.saturating_sub(1).min(MAX_COUNTED_STARTS);
            let pause = PACE.pause_after(started.elapsed()) + PAUSE_PER_START * further_starts;
            if pause >= MIN_PAUSE {
                sleep(pause).await;
            }
        }
    }

    /// Makes one plan, starts its actions, and publishes the states.
    ///
    /// The *basis* tells the planner how far it can trust the schedule. It is outdated if the lease
    /// may have ended or the store was rolled back. Otherwise it is unconfirmed until the leader
    /// has decided the schedule for this registration. Only a confirmed schedule completes
    /// removals, and is saved.
    fn reconcile(&mut self) {
        self.lease_overdue = self.memberships.borrow().is_overdue();
        let is_confirmed = self.is_schedule_confirmed();
        self.intents.basis = if self.lease_overdue || self.is_schedule_outdated() {
            Basis::Outdated
        } else if is_confirmed {
            Basis::Confirmed
        } else {
            Basis::Unconfirmed
        };
        if is_confirmed {
            self.agent.registry.follow_epoch(self.schedule.epoch);
            self.settle_provisional_units();
        }
        self.handle_rollback();
        self.driver.act(&self.intents);
        self.driver.run_checks();
        self.publish();
        // a removal is complete when the machine no longer has the unit
        let mut completed = self.schedule.removals.clone();
        completed.retain(|name, _| is_confirmed && !self.driver.machine.has(name));
        self.agent.publisher.set_completed_removals(completed);
        if is_confirmed {
            self.log_orphans();
            self.save_schedule();
        }
    }

    async fn handle_event(&mut self) {
        let (exclusive_for, mut renewals) = {
            let membership = self.memberships.borrow();
            (membership.exclusive_for(), membership.renewals())
        };
        // a lease is overdue once its last renewal is older than `exclusive_for`
        let lease_renewed = async {
            let renewed = renewals.wait_for(|renewal| renewal.elapsed() < exclusive_for);
            renewed.await.is_ok()
        };
        tokio::select! {
            () = self.schedule.changed() => self.read_schedule(),
            news = self.driver.wait() => {
                self.driver.observe_news(news).await;
                // publish before the next plan, or the events would omit a state that lasts only
                // until then
                self.publish();
            }
            Ok(()) = self.memberships.changed() => self.recover_claims(),
            true = lease_renewed, if self.lease_overdue => {}
        }
    }

    fn read_schedule(&mut self) {
        let assigned = self.schedule.assignments.iter();
        let assigned = assigned.map(|(name, assignment)| (name.clone(), assignment.into()));
        let removed = self.schedule.removals.keys();
        let removed = removed.map(|name| (name.clone(), Intent::Remove));
        self.intents.units = assigned.chain(removed).collect();
        let assigned = self.schedule.assignments.iter();
        let orders =
            assigned.filter_map(|(name, assignment)| Some((name.clone(), assignment.order?)));
        self.intents.orders = orders.collect();
    }

    /// Has the planner remove the [`ProvisionalUnits`] that the confirmed schedule does not assign
    /// here. The machine has started these without the cluster, or could not remove them when it
    /// left, so the leader sends no removal order for them.
    fn settle_provisional_units(&mut self) {
        let (machine, assignments) = (&self.driver.machine, &self.schedule.assignments);
        let is_unassigned = |name: &UnitName| machine.has(name) && !assignments.contains_key(name);
        for name in self.provisional.settle(self.schedule.epoch, is_unassigned) {
            self.intents.units.insert(name.clone(), Intent::Remove);
        }
    }

    /// Publishes the states that may have changed.
    fn publish(&mut self) {
        let machine = &mut self.driver.machine;
        for name in machine.take_changed() {
            let mut state = machine.report(&name);
            if let Some(state) = &mut state {
                state.ports = self.agent.files.ports(&name);
            }
            let cause = if !machine.may_be_up(&name) && self.agent.fence.is_stopped_by_guard(&name)
            {
                Cause::Known("the machine's lease was not renewed in time (Fence=)")
            } else if machine.is_explaining_crash(&name) {
                Cause::Pending
            } else {
                Cause::InState
            };
            self.agent.publisher.set_state(&name, state, cause);
        }
    }

    /// Reads the machine's claims in the background. The planner releases those that no unit needs.
    fn recover_claims(&mut self) {
        let (agent, results) = (Arc::clone(&self.agent), self.result_sender());
        self.driver.spawn(async move {
            agent.fence.recover().await;
            // the empty result wakes the loop for a new plan
            drop(results.send(TaskResult::Observed(Vec::new())));
        });
    }

    /// Recovers the claims and publishes all states again if the store was rolled back. Other
    /// machines may then have claims on units that run here, and the published states are old.
    fn handle_rollback(&mut self) {
        let last_rollback = self.agent.registry.last_rollback();
        if self.handled_rollback != last_rollback {
            self.handled_rollback = last_rollback;
            self.recover_claims();
            self.agent.publisher.reset();
        }
    }

    /// Logs each orphan once.
    fn log_orphans(&mut self) {
        let orphans: BTreeSet<UnitName> = self.driver.machine.orphans().cloned().collect();
        for unit in orphans.difference(&self.orphans) {
            tracing::warn!(%unit, "unit is missing in the schedule; it keeps running");
        }
        self.orphans = orphans;
    }

    fn save_schedule(&self) {
        let units = self.driver.machine.units_to_start_alone();
        self.units_to_save.send_if_modified(|known| {
            let is_new = known.as_ref() != Some(&units);
            *known = Some(units);
            is_new
        });
    }

    /// Whether the leader has decided the schedule for the machine's current registration.
    ///
    /// The leader may have moved the units of a machine that was frozen or disconnected for longer
    /// than its lease. The schedule of such a machine does not say what must run on it when it is
    /// back.
    fn is_schedule_confirmed(&self) -> bool {
        let generation = self.memberships.borrow().generation;
        !self.is_schedule_outdated() && self.schedule.generation == Some(generation)
    }

    /// Whether the schedule belongs to an earlier epoch: the store was rolled back since.
    fn is_schedule_outdated(&self) -> bool {
        self.schedule.epoch < self.agent.registry.epoch()
    }
}
