//! Compares the machine's schedule with the units that are there, and starts the steps that make
//! them match.
//!
//! Everything that happens wakes one loop: a new schedule, a changed unit in systemd, the result of
//! a background task, a renewed lease, or a retry that is due. [`Reconciler::reconcile`] then looks
//! at the complete state, so that no event is needed to be correct. Slow work runs in background
//! tasks, which report a [`TaskResult`].
//!
//! `status`, `steps`, `results` and `fencing` are the stages of the loop, and share its state. The
//! other modules get the parts that they need.

mod addresses;
mod crashes;
mod endings;
mod fencing;
mod finishing_jobs;
mod handovers;
mod removals;
mod results;
mod status;
mod steps;
mod tasks;
mod triggers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fleet::DesiredState;
use registry::{Membership, ScheduleWatch};
use systemd::Systemd;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use unitfile::UnitName;

use crate::agent::{Agent, AgentError};
use crate::file_batch::complete_restarts;
use crate::last_schedule::AssignedUnits;
use crate::task_result::TaskResult;
use crate::unit::{ManagedUnit, ManagedUnits};
use finishing_jobs::FinishingJobs;
use handovers::Handovers;
use tasks::Tasks;

/// After each reconciliation, the loop pauses for this many times its duration. A burst of changes
/// does not keep a processor busy.
const PAUSE_FACTOR: u32 = 3;
/// Pauses below the resolution of the timer are skipped.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// A point in time for timers that are not needed.
const FAR_FUTURE: Duration = Duration::from_secs(3600);

/// The desired and the actual state of this machine's units, and the tasks in progress.
pub(crate) struct Reconciler<S> {
    agent: Arc<Agent<S>>,
    schedule: ScheduleWatch,
    memberships: watch::Receiver<Membership>,
    units: ManagedUnits,
    /// Whether a batch of unit files is being changed. There is one at a time.
    changing_files: bool,
    handovers: Handovers,
    finishing_jobs: FinishingJobs,
    /// The schedule as it is saved for a boot without the cluster.
    assigned_units: watch::Sender<AssignedUnits>,
    /// Orphaned units that were logged.
    orphans: BTreeSet<UnitName>,
    /// Whether the lease had not been renewed in time at the last reconciliation.
    lease_overdue: bool,
    /// How often systemd has stopped the fenced units because the lease had expired.
    lease_expiries: u64,
    /// The latest rollback of etcd that was handled.
    handled_rollback: Option<Instant>,
    tasks: Tasks,
    next_status_check: Instant,
}

impl<S: Systemd> Reconciler<S> {
    /// Adopts the units of an earlier agent: reads their files and their status, and publishes
    /// both. Only completes what that agent has begun.
    pub(crate) async fn adopt(
        agent: &Arc<Agent<S>>,
        memberships: watch::Receiver<Membership>,
    ) -> Result<Self, AgentError> {
        let files = agent.files.scan()?;
        let names: Vec<UnitName> = files.keys().cloned().collect();
        let machine = memberships.borrow().machine.id.clone();
        let mut reconciler = Reconciler {
            agent: Arc::clone(agent),
            schedule: agent.registry.watch_schedule(&machine).await,
            memberships,
            units: files
                .into_iter()
                .map(|(name, file)| (name, file.into()))
                .collect(),
            changing_files: false,
            handovers: Handovers::default(),
            finishing_jobs: FinishingJobs::default(),
            assigned_units: watch::Sender::default(),
            orphans: BTreeSet::new(),
            lease_overdue: false,
            lease_expiries: 0,
            handled_rollback: agent.registry.last_rollback(),
            tasks: Tasks::new(),
            next_status_check: Instant::now(),
        };
        tracing::info!(units = names.len(), "adopting units");
        complete_restarts(agent.systemd(), &agent.files, &names).await;
        let status = agent.read_status(&names).await;
        let running = status.iter().filter(|(_, status)| status.is_up());
        let running: Vec<UnitName> = running.map(|(name, _)| name.clone()).collect();
        agent.systemd.remember(&running).await;
        agent
            .runs
            .observe(agent.systemd(), &agent.files, &names)
            .await;
        endings::read_endings(
            &mut reconciler.units,
            agent.systemd(),
            &agent.files,
            &status,
        )
        .await;
        reconciler.read_state_times(&status).await;
        reconciler.observe(status);
        agent.publisher.end_baseline();
        reconciler.restart_dependents().await;
        reconciler.recover_fence();
        Ok(reconciler)
    }

    /// Returns the channel on which background tasks report their results.
    pub(crate) fn result_sender(&self) -> mpsc::UnboundedSender<TaskResult> {
        self.tasks.sender()
    }

    /// Returns the schedule as far as it has to be saved.
    pub(crate) fn assigned_units(&self) -> watch::Receiver<AssignedUnits> {
        self.assigned_units.subscribe()
    }

    /// Reconciles after each event that may need it. Never returns.
    pub(crate) async fn run(&mut self) {
        loop {
            let started = Instant::now();
            self.reconcile();
            let pause = started.elapsed() * PAUSE_FACTOR;
            if pause >= MIN_PAUSE {
                sleep(pause).await;
            }
            while !self.handle_event().await {}
        }
    }

    /// Starts all steps that are due.
    fn reconcile(&mut self) {
        self.lease_overdue = self.memberships.borrow().is_overdue();
        // the actual state
        self.follow_schedule();
        self.handle_failed_units();
        self.complete_unreported_stops();
        self.handle_lease_expiry();
        let confirmed = self.is_schedule_confirmed().then_some(&self.schedule);
        self.handovers
            .follow(&self.units, confirmed, &self.agent.files);
        self.handle_rollback();
        self.release_unused_claims();
        // the steps to the desired state
        self.start_steps();
        let needed = addresses::needed(&self.units, &self.schedule, &self.agent.files);
        self.agent.addresses.set_needed(needed);
        // what has been reached
        let publisher = &self.agent.publisher;
        removals::forget_removed_units(&mut self.units, &self.schedule, publisher);
        let completed = self
            .is_schedule_confirmed()
            .then(|| removals::completed(&self.units, &self.schedule));
        publisher.set_completed_removals(completed.unwrap_or_default());
        self.update_assigned_units();
    }

    /// Waits for an event and handles it. Returns whether it makes a reconciliation necessary.
    async fn handle_event(&mut self) -> bool {
        let change_queue = self.agent.systemd.changes();
        let next_status_check = self.next_status_check;
        let changed_units = async {
            sleep_until(next_status_check).await;
            change_queue.next().await
        };
        let next_retry = self.next_retry();
        let next_handover_check = self.handovers.next_check();
        let next_job_check = self.finishing_jobs.next_check();
        let (exclusive_for, mut renewals) = {
            let membership = self.memberships.borrow();
            (membership.exclusive_for(), membership.renewals())
        };
        let lease_renewed = async {
            let renewed = renewals.wait_for(|renewal| renewal.elapsed() < exclusive_for);
            renewed.await.is_ok()
        };
        tokio::select! {
            () = self.schedule.changed() => true,
            changed = changed_units => self.check_status(changed).await,
            result = self.tasks.next_result() => self.handle_results(result),
            Ok(()) = self.memberships.changed() => {
                self.recover_fence();
                true
            }
            true = lease_renewed, if self.lease_overdue => true,
            () = sleep_until(next_retry) => true,
            () = sleep_until(next_handover_check) => {
                let machine = self.memberships.borrow().machine.id.clone();
                self.handovers.check(machine, &self.agent.registry, &mut self.tasks);
                false
            }
            () = sleep_until(next_job_check) => {
                self.finishing_jobs.check(&self.units, &self.agent.registry, &mut self.tasks);
                true
            }
        }
    }

    fn next_retry(&self) -> Instant {
        let retries = self
            .units
            .values()
            .filter_map(|unit| unit.operation.paused_until());
        let restarts = self
            .units
            .values()
            .filter_map(|unit| unit.restart_backoff.restart_at());
        let earliest = retries.chain(restarts).min();
        earliest.unwrap_or_else(|| Instant::now() + FAR_FUTURE)
    }

    /// Adds the units of the schedule, and gives failed operations another chance where the
    /// assignment has changed or the pause is over.
    fn follow_schedule(&mut self) {
        for name in self.schedule.assignments.keys() {
            if !self.units.contains_key(name) {
                self.units.insert(name.clone(), ManagedUnit::default());
            }
        }
        let now = Instant::now();
        let mut reset_units = Vec::new();
        for (name, unit) in &mut self.units {
            let assignment = self.schedule.assignments.get(name);
            let starts_again = assignment.is_some_and(|it| unit.follow_start_request(it));
            if unit.operation.reset_if_reassigned(assignment) || starts_again {
                reset_units.push(name.clone());
            } else {
                unit.operation.end_pause_if_due(now);
            }
        }
        for name in &reset_units {
            self.publish(name);
            self.check_dependents_of(name);
        }
        if self.is_schedule_confirmed() {
            removals::cancel_obsolete_stops(&mut self.units, &self.schedule, &self.agent.files);
            self.agent.registry.follow_epoch(self.schedule.epoch);
            removals::log_orphans(&self.units, &self.schedule, &mut self.orphans);
        }
    }

    fn update_assigned_units(&self) {
        if !self.is_schedule_confirmed() {
            return;
        }
        let assignments = &self.schedule.assignments;
        let is_needed = |name: &UnitName| {
            let assignment = assignments.get(name);
            assignment.is_some_and(|it| it.desired == DesiredState::Launched || name.is_template())
        };
        let assigned = || self.units.iter().filter(|(name, _)| is_needed(name));
        self.assigned_units.send_if_modified(|known| {
            let is_known =
                |(name, unit): (&UnitName, &ManagedUnit)| known.get(name) == Some(&unit.file);
            if assigned().count() == known.len() && assigned().all(is_known) {
                return false;
            }
            *known = assigned()
                .map(|(name, unit)| (name.clone(), unit.file))
                .collect();
            true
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

    /// Whether the schedule belongs to an earlier epoch: etcd was rolled back since.
    fn is_schedule_outdated(&self) -> bool {
        self.schedule.epoch < self.agent.registry.epoch()
    }
}
