//! Connects the planner with systemd, the disk and the cluster's records.
//!
//! A caller repeats three steps: [`Driver::act`] makes a plan and starts its actions in background
//! tasks, [`Driver::wait`] waits for news, and [`Driver::observe_news`] passes them to the planner. The
//! driver decides nothing.

mod act;
mod claims;
mod fetches;
mod status;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use agent_plan::{Failure, Machine, Observation, Outcome, StartResult, UnitEvent, Wait};
use model::MachineId;
use model::volume::{Access, VolumeName};
use systemd::ChangedUnits;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use unitfile::{Hash, UnitFile, UnitName};

use crate::agent::{Agent, AgentError};
use crate::clock::Clock;
use crate::health::Checks;
use crate::task_result::TaskResult;
use crate::turn::Turns;
use claims::ClaimTask;
use fetches::Fetch;
use tasks::Tasks;

/// The planner of this machine, and the actions in progress. These end when it is dropped.
pub(crate) struct Driver {
    agent: Arc<Agent>,
    /// None if the machine is not a member of the cluster.
    machine_id: Option<MachineId>,
    /// The planner, with all that it has observed.
    pub(crate) machine: Machine,
    /// Unit files that need not be read from the records.
    pub(crate) known_files: BTreeMap<Hash, Arc<UnitFile>>,
    pub(crate) clock: Clock,
    tasks: Tasks,
    /// systemd must get the jobs of one plan before those of the next, which may have to wait for them.
    starts: Turns,
    stops: Turns,
    fetches: BTreeMap<UnitName, Fetch>,
    claim_tasks: BTreeMap<UnitName, ClaimTask>,
    checks: Checks,
    /// From the latest plan.
    waits: BTreeMap<UnitName, Wait>,
    wake_at: Option<Duration>,
    next_status_check: Instant,
    volume_access: watch::Receiver<BTreeMap<VolumeName, Access>>,
    /// The units and volumes that the guard (the crate `fence-guard`) has paused.
    paused: watch::Receiver<BTreeSet<fence_guard::Resource>>,
}

/// A reason to plan again.
pub(crate) enum News {
    Changed(ChangedUnits),
    Result(TaskResult),
    /// The time that the latest plan has named has come, or `volume_access` or `paused` has
    /// changed. [`Driver::act`] reads those two itself.
    Time,
}

impl Driver {
    /// Adopts the units of an earlier agent: reads their files and their status. Changes nothing.
    pub(crate) async fn adopt(
        agent: &Arc<Agent>,
        machine_id: Option<MachineId>,
    ) -> Result<Self, AgentError> {
        let mut driver = Driver {
            agent: Arc::clone(agent),
            machine_id,
            machine: Machine::default(),
            known_files: BTreeMap::new(),
            clock: Clock::new(),
            tasks: Tasks::new(),
            starts: Turns::default(),
            stops: Turns::default(),
            fetches: BTreeMap::new(),
            claim_tasks: BTreeMap::new(),
            checks: Checks::default(),
            waits: BTreeMap::new(),
            wake_at: None,
            next_status_check: Instant::now(),
            volume_access: agent.volumes.access.subscribe(),
            paused: agent.fence.paused(),
        };
        for (name, found) in agent.files.scan()? {
            driver.observe(Observation::Found(name, found));
        }
        driver.read_adopted_units().await;
        Ok(driver)
    }

    /// Returns the channel on which background tasks report their results.
    pub(crate) fn result_sender(&self) -> UnboundedSender<TaskResult> {
        self.tasks.sender()
    }

    /// Runs a task for as long as the driver exists.
    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Runs the health checks that the planner lists, and ends all others.
    pub(crate) fn run_checks(&mut self) {
        let results = self.tasks.sender();
        for task in self
            .checks
            .follow(&self.machine, &self.agent, self.clock, &results)
        {
            self.tasks.spawn(task.run());
        }
    }

    /// Waits for a reason to plan again. Cancel safe.
    pub(crate) async fn wait(&mut self) -> News {
        let (changes, next_check) = (self.agent.systemd.changes(), self.next_status_check);
        let changed_units = async {
            sleep_until(next_check).await;
            changes.next().await
        };
        let wake_at = self.clock.instant(self.wake_at.unwrap_or(Duration::MAX));
        tokio::select! {
            changed = changed_units => News::Changed(changed),
            result = self.tasks.next_result() => News::Result(result),
            () = sleep_until(wake_at) => News::Time,
            Ok(()) = self.volume_access.changed() => News::Time,
            Ok(()) = self.paused.changed() => News::Time,
        }
    }

    /// Passes news to the planner, with all further results that have arrived.
    pub(crate) async fn observe_news(&mut self, news: News) {
        let mut next = match news {
            News::Result(result) => Some(result),
            News::Changed(changed) => {
                self.read_changed_units(changed).await;
                self.tasks.arrived_result()
            }
            News::Time => None,
        };
        while let Some(result) = next {
            match result {
                TaskResult::Observed(all) => all
                    .into_iter()
                    .for_each(|observation| self.observe(observation)),
                // ignore a failure: the task that asks may be gone
                TaskResult::Probe(reply) => drop(reply.send(())),
            }
            next = self.tasks.arrived_result();
        }
        // Read the units whose dependency has just stopped. With an outdated status, the next plan
        // would take them for unaffected.
        let names = self.machine.dependents_of_ended_stops();
        if !names.is_empty() {
            self.read_changed_units(ChangedUnits { names, all: false })
                .await;
        }
        self.observe_claims();
    }

    fn observe(&mut self, observation: Observation) {
        if let Observation::Acquired(name, result) = &observation {
            self.log_claim(name, result);
        }
        if let Observation::Unit(name, event) = &observation {
            // ignore a failed health check of a unit that could not answer, because a backup had
            // frozen it or the guard had paused it
            if matches!(event, UnitEvent::Checked { result: Err(_), .. })
                && (self.agent.files.is_frozen(name) || self.agent.fence.was_paused(name))
            {
                return;
            }
            self.log(name, event);
            if matches!(event, UnitEvent::Changed(_, Outcome::FinishedEarlier)) {
                self.agent.publisher.set_finished(name);
            }
            // Read the unit's status again after these events.
            // systemd reports no change of a file, and the signal of a start may precede its reply.
            // It may have restarted a unit while the journal was searched for the cause of its failure.
            if matches!(
                event,
                UnitEvent::Changed(..)
                    | UnitEvent::StartQueued(_)
                    | UnitEvent::RestartQueued
                    | UnitEvent::StartEnded(StartResult::Failed(_))
            ) {
                self.agent.systemd.changes().push(name.clone());
            }
        }
        self.machine.observe(observation, self.clock.now());
    }

    fn log(&self, unit: &UnitName, event: &UnitEvent) {
        match event {
            UnitEvent::Prepared(Err(failure))
            | UnitEvent::Fetched(_, Err(failure))
            | UnitEvent::Stopped(Err(failure))
            | UnitEvent::Changed(_, Outcome::Failed(failure))
            | UnitEvent::StartQueued(Err(failure))
                if failure.wait().is_none() =>
            {
                self.agent.counters.failures.fetch_add(1, Relaxed);
                let Failure { problem, .. } = failure;
                let state = self.machine.report(unit);
                if state.is_none_or(|state| state.problem != *problem) {
                    tracing::warn!(%unit, problem, "operation failed");
                }
            }
            UnitEvent::Changed(_, Outcome::FinishedEarlier) => {
                tracing::info!(%unit, "job has finished already");
            }
            UnitEvent::StartEnded(StartResult::Failed(reason)) => {
                tracing::warn!(%unit, reason, "start failed");
            }
            _ => {}
        }
    }
}
