//! Changes unit files in batches, so that many changes need one daemon-reload at most.
//!
//! Each step notes its outcome for each unit in [`Results`]. `continues` is false once a step of
//! the unit has failed, so later steps skip it. `revoke` records a failure after which the unit's
//! files must be changed again.

mod check;
mod install;
mod ports;
mod reload;
mod remove;
mod results;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_plan::{Claim, Outcome, UnitEvent, Version};
use model::Assignment;
use unitfile::UnitName;

use crate::agent::Agent;
use crate::failure::{systemd_failure, with_causes};
use crate::runs::{remove_stamp, resume};
use crate::unit_files::UnitFiles;
use reload::Reload;
pub(crate) use remove::Removal;
use results::Results;

/// The actions of a batch, in the order in which they are carried out. [`agent_plan::Action`] describes
/// them.
#[derive(Debug, Default)]
pub(crate) struct FileBatch {
    pub(crate) removals: Vec<Removal>,
    pub(crate) writes: Vec<Arc<Version>>,
    /// The written units that keep running, each with whether it must run its `ExecReload=`.
    pub(crate) running: BTreeMap<UnitName, bool>,
    /// The units whose files are only checked for still being there.
    pub(crate) checks: Vec<Arc<Version>>,
    pub(crate) claims: Vec<(Claim, Assignment)>,
    /// Whether the planner asks for a daemon-reload.
    pub(crate) must_reload: bool,
    pub(crate) restarts: BTreeSet<UnitName>,
    /// Timers that must start without their stamp, the file with the time of their last run. With
    /// the stamp, they would skip their first run.
    pub(crate) harmful_stamps: Vec<UnitName>,
    /// Jobs and timers whose earlier runs are looked up before they start.
    pub(crate) resumes: Vec<(Arc<Version>, Assignment)>,
}

impl FileBatch {
    /// Whether the batch has nothing to do. The fields that are not tested here only accompany a
    /// write, a check or a restart.
    pub(crate) fn is_empty(&self) -> bool {
        self.removals.is_empty()
            && self.writes.is_empty()
            && self.checks.is_empty()
            && self.restarts.is_empty()
    }

    /// Carries out all actions, and returns an event for each unit. A failure affects only its own unit.
    ///
    /// Files, ports and claims come before the daemon-reload, because each may change a drop-in.
    /// Restarts come after it, so that the units start with their new files.
    pub(crate) async fn apply(mut self, agent: &Agent) -> Vec<(UnitName, UnitEvent)> {
        let mut results = Results::default();
        let mut reload = Reload {
            is_required: self.must_reload,
            ..Reload::default()
        };
        self.change_files(agent, &mut reload, &mut results).await;
        Box::pin(ports::prepare(agent, &self, &mut reload, &mut results)).await;
        self.claim(agent, &mut reload, &mut results).await;
        reload.waiting.extend(self.restarts.iter().cloned());
        reload.run_if_needed(agent, &mut results).await;
        self.restart(agent, &mut results).await;
        Box::pin(self.resume_jobs(agent, &mut results)).await;
        results.into_events()
    }

    async fn change_files(&self, agent: &Agent, reload: &mut Reload, results: &mut Results) {
        remove::remove_files(agent, &self.removals, results).await;
        self.mark_outdated(&agent.files);
        reload.is_required |= agent.write_files(self, results).await;
        reload.new_links = agent.create_links(&self.writes, results).await;
        agent.own_units.remove_taken_aliases(&mut reload.new_links);
        check::check_files(&agent.files, &self.checks, results).await;
    }

    /// Marks the units that keep running while their files are replaced. The mark exists until systemd
    /// has accepted the restart, or the unit has reloaded: if fleetd ends in between, the next agent
    /// restarts the unit.
    fn mark_outdated(&self, files: &UnitFiles) {
        for unit in self.writes.iter().map(|version| &version.spec.names.record) {
            let is_outdated = self.restarts.contains(unit) || self.running.get(unit) == Some(&true);
            // only warn: without its mark, the unit is updated all the same
            if let Err(error) = files.mark_outdated(unit, is_outdated) {
                tracing::warn!(%unit, error = %with_causes(&error), "cannot write restart mark");
            }
        }
    }

    /// Claims the fenced units. Without the reload, systemd would not stop them with the lease.
    async fn claim(&self, agent: &Agent, reload: &mut Reload, results: &mut Results) {
        for (claim, assignment) in &self.claims {
            let name = &claim.unit;
            if !results.continues(name) {
                continue;
            }
            let is_running = false;
            match agent
                .fence
                .acquire(claim, Some(assignment), is_running)
                .await
            {
                Ok(()) => {
                    reload.is_required |= agent.fence.needs_reload();
                    reload.waiting.push(name.clone());
                }
                Err(failure) => results.set_outcome(name, Outcome::Failed(failure)),
            }
        }
    }

    async fn restart(&self, agent: &Agent, results: &mut Results) {
        for unit in &self.restarts {
            if !results.continues(unit) {
                continue;
            }
            if let Err(error) = agent.systemd().try_restart(unit).await {
                results.revoke(unit, systemd_failure("restart", &error));
                continue;
            }
            results.set_outcome(unit, Outcome::Done);
            if let Err(error) = agent.files.mark_outdated(unit, false) {
                tracing::warn!(%unit, error = %with_causes(&error), "cannot remove restart mark");
            }
        }
    }

    /// Lets jobs and timers continue where they have stopped on other machines.
    async fn resume_jobs(&mut self, agent: &Agent, results: &mut Results) {
        self.harmful_stamps.retain(|timer| results.continues(timer));
        self.resumes
            .retain(|(version, _)| results.continues(&version.spec.names.record));
        let stamps = agent.systemd().timer_stamps();
        if let Some(stamps) = &stamps {
            for timer in &self.harmful_stamps {
                remove_stamp(stamps, timer);
            }
        }
        let outcomes = resume(
            &self.resumes,
            &agent.registry,
            stamps,
            &agent.run_writer,
            &agent.files,
        );
        for (name, outcome) in outcomes.await {
            results.set_outcome(&name, outcome);
        }
    }
}
