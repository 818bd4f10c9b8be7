//! Makes a plan, and starts its actions.
//!
//! `self.machine` is the planner. [`Action`] describes each action and the event that reports its
//! result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use agent_plan::{
    Action, Basis, Intent, Intents, Note, Observation, Question, UnitEvent, Version, Wait,
};
use model::activity::CLEAN_EXIT;
use unitfile::{Hash, UnitName};

use super::Driver;
use crate::agent::Agent;
use crate::failure::with_causes;
use crate::file_batch::{FileBatch, Removal};
use crate::health::{log_health, restart_unhealthy};
use crate::lookup::{Asker, fetch_files};
use crate::start_stop::{StartStop, Stop, reload_unit};
use crate::task_result::TaskResult;

/// The actions of a plan, grouped into the tasks that carry them out.
#[derive(Default)]
struct Work {
    /// The versions whose unit files must be read from the records.
    preparations: Vec<(UnitName, Hash)>,
    questions: BTreeMap<Question, Vec<UnitName>>,
    stops: Vec<Stop>,
    batch: FileBatch,
    starts: Vec<Arc<Version>>,
}

impl Driver {
    /// Plans, and starts the actions. Returns whether the machine has come as far as it can.
    pub(crate) fn act(&mut self, intents: &Intents) -> bool {
        self.observe_claims();
        self.observe_fence();
        let access = self.volume_access.borrow_and_update().clone();
        self.observe(Observation::Volumes(access));
        let plan = self.machine.plan(intents, self.clock.now());
        self.agent.volumes.set_users(self.machine.volume_users());
        let mut work = Work::default();
        for (name, action) in plan.actions {
            self.dispatch(name, action, &mut work);
        }
        self.start_work(work, intents);
        self.end_fetches();
        self.log_new_waits(&plan.waits);
        (self.waits, self.wake_at) = (plan.waits, plan.wake_at);
        plan.is_final
    }

    /// Tells the planner which fenced units the guard (the crate `fence-guard`) has paused, and
    /// which have lost their right to run.
    fn observe_fence(&mut self) {
        let paused = self.paused.borrow_and_update().clone();
        let units = paused.into_iter().filter_map(|resource| match resource {
            fence_guard::Resource::Unit(name) => Some(name),
            fence_guard::Resource::Volume(_) => None,
        });
        self.observe(Observation::Paused(units.collect()));
        let fenced = self
            .machine
            .versions()
            .filter(|(_, version)| version.spec.requirements.fence);
        let fence = &self.agent.fence;
        let ended_since_last_plan = fence.take_ended();
        let has_lost_right = |unit: &&UnitName| {
            ended_since_last_plan.contains(&fence_guard::Resource::Unit((*unit).clone()))
                || fence.is_barred(unit, self.machine.may_be_up(unit))
        };
        let expired = Vec::from_iter(fenced.map(|(unit, _)| unit).filter(has_lost_right).cloned());
        for unit in expired {
            if self.machine.is_launched(&unit) && self.agent.claims.holds(&unit) {
                tracing::warn!(%unit, "unit stopped: the machine's lease was not renewed in time");
            }
            self.observe(Observation::LeaseExpired(unit));
        }
    }

    /// Adds an action to `work` if it is carried out together with others. Any other action begins
    /// at once.
    fn dispatch(&mut self, name: UnitName, action: Action, work: &mut Work) {
        let batch = &mut work.batch;
        let version = self.machine.version(&name).cloned();
        match action {
            Action::Prepare(hash) => work.preparations.push((name, hash)),
            Action::Fetch(version) => self.start_fetch(name, &version),
            Action::Ask(question) => work.questions.entry(question).or_default().push(name),
            Action::Stop { may_return } => {
                work.stops.extend(version.map(|version| Stop {
                    version,
                    may_return,
                }));
            }
            Action::RemoveFile { is_referenced } => batch.removals.push(Removal {
                name,
                is_referenced,
            }),
            Action::WriteFile(version) => batch.writes.push(version),
            Action::KeepRunning { must_reload } => drop(batch.running.insert(name, must_reload)),
            Action::CheckFile => batch.checks.extend(version),
            Action::Claim(claim, assignment) => batch.claims.push((claim, assignment)),
            Action::Reload => batch.must_reload = true,
            Action::Restart => drop(batch.restarts.insert(name)),
            Action::RemoveStamp => batch.harmful_stamps.push(name),
            Action::Resume(version, assignment) => batch.resumes.push((version, assignment)),
            Action::Start => {
                // Do not read the unit's status until its start is queued. systemd would load the
                // unit for the answer, unload it, and load it again for the start.
                self.agent.systemd.changes().postpone(&name);
                work.starts.extend(version);
            }
            Action::ReloadUnit => {
                if let Some(version) = version {
                    self.run(|agent| async move { reload_unit(agent.systemd(), &version).await });
                }
            }
            Action::RestartUnhealthy => self.run(|agent| restart_unhealthy(agent, name)),
            Action::ExplainCrash(since) => self.run(move |agent| explain_crash(agent, name, since)),
            Action::Acquire(claim, assignment) => self.start_acquiring(claim, assignment),
            Action::Release => self.start_releasing(name),
            Action::Note(note) => self.write_note(&name, note),
        }
    }

    /// Spawns a task for each group of actions that is not empty. Stops and starts each take a
    /// *turn*, a place in a queue, so that systemd gets the jobs of one plan before those of the
    /// next.
    fn start_work(&mut self, work: Work, intents: &Intents) {
        let Work {
            preparations,
            questions,
            stops,
            batch,
            starts,
        } = work;
        // save the revision first: if the store is restored to a state before these changes while
        // fleetd is down, the next agent must notice it
        if (!stops.is_empty() || !batch.is_empty())
            && let Err(error) = self.agent.revision_file.save(&self.agent.registry)
        {
            tracing::warn!(error = %with_causes(&error), "cannot save the revision of the store");
        }
        if !preparations.is_empty() {
            self.start_preparations(preparations, intents);
        }
        for (question, units) in questions {
            let asker = Asker {
                registry: self.agent.registry.clone(),
                machine: self.machine_id.clone(),
                is_leaving: matches!(intents.basis, Basis::Leaving(_)),
                receipts: self.agent.files.receipts_directory().to_owned(),
            };
            self.run(|_| async move { TaskResult::Observed(asker.ask(question, units).await) });
        }
        if !stops.is_empty() {
            let related = self
                .machine
                .stopped_with(stops.iter().map(|stop| &*stop.version));
            let (jobs, turn) = (self.start_stop(), self.stops.take());
            self.spawn(async move { jobs.stop_units(stops, related, turn).await });
        }
        if !batch.is_empty() {
            self.run(|agent| async move { TaskResult::of_units(batch.apply(&agent).await) });
        }
        if !starts.is_empty() {
            let related = self
                .machine
                .started_with(starts.iter().map(|version| &**version));
            let (jobs, turn) = (self.start_stop(), self.starts.take());
            self.spawn(async move { jobs.start_units(starts, related, turn).await });
        }
    }

    /// Reads unit files from the records. For a unit that is up and must keep running, also checks
    /// the credentials: version 1 is not stopped for a version 2 whose password is missing.
    fn start_preparations(&mut self, preparations: Vec<(UnitName, Hash)>, intents: &Intents) {
        let known = self.known_files.clone();
        let must_run =
            |name: &UnitName| matches!(intents.units.get(name), Some(Intent::Run { .. }));
        let mut running = Vec::from_iter(preparations.iter().map(|(name, _)| name.clone()));
        running.retain(|name| must_run(name) && self.machine.may_be_up(name));
        self.run(|agent| async move {
            let mut prepared = fetch_files(&agent.registry, preparations, known).await;
            for (name, event) in &mut prepared {
                if running.contains(name) {
                    agent.require_credentials(event).await;
                }
            }
            TaskResult::of_units(prepared)
        });
    }

    pub(super) fn start_stop(&self) -> StartStop {
        StartStop {
            agent: Arc::clone(&self.agent),
            results: self.result_sender(),
        }
    }

    /// Runs a task that has one result.
    pub(super) fn run<F>(&mut self, task: impl FnOnce(Arc<Agent>) -> F)
    where
        F: Future<Output = TaskResult> + Send + 'static,
    {
        let (task, results) = (
            Box::pin(task(Arc::clone(&self.agent))),
            self.result_sender(),
        );
        self.spawn(async move { drop(results.send(task.await)) });
    }

    /// Saves a note of the planner on disk, where the next agent finds it.
    fn write_note(&self, unit: &UnitName, note: Note) {
        let files = &self.agent.files;
        let written = match note {
            Note::Launched => files.mark_launched(unit),
            Note::NotLaunched => files.remove_launch_mark(unit),
            Note::StartRequest(request) => files.mark_start_request(unit, request),
            Note::Order(serial) => files.mark_order(unit, serial),
            Note::UpToDate => files.mark_outdated(unit, false),
            Note::Health => {
                let health = self.machine.report(unit).and_then(|state| state.health);
                health.map_or(Ok(()), |health| {
                    log_health(unit, &health);
                    files.mark_health(unit, &health)
                })
            }
        };
        if let Err(error) = written {
            tracing::warn!(%unit, error = %with_causes(&error), "cannot write launch mark");
        }
    }

    fn log_new_waits(&self, waits: &BTreeMap<UnitName, Wait>) {
        let is_new = |(unit, wait): &(&UnitName, &Wait)| self.waits.get(*unit) != Some(wait);
        for (unit, wait) in waits.iter().filter(is_new) {
            match wait {
                // log these waits only for debugging: they concern all units at once, and usually
                // for a moment
                Wait::Confirmation | Wait::OthersStopping => {
                    tracing::debug!(%unit, reason = %wait, "unit waits");
                }
                _ => tracing::info!(%unit, reason = %wait, "unit waits"),
            }
        }
    }
}

/// Searches the journal for the reason why a unit has ended since the Unix time `since`.
async fn explain_crash(agent: Arc<Agent>, name: UnitName, since: Duration) -> TaskResult {
    let (systemd, since) = (agent.systemd(), UNIX_EPOCH + since);
    let (is_clean, line) = tokio::join!(
        systemd.has_only_exited_cleanly(&name, since),
        systemd.explain_failure(&name, since)
    );
    let reason = match line {
        _ if is_clean => CLEAN_EXIT.to_owned(),
        Some(line) => format!("crashed: {line}"),
        None => "crashed; the journal has no explanation".to_owned(),
    };
    TaskResult::of_units([(name, UnitEvent::CrashExplained(reason))])
}
