//! Changes unit files in batches, so that many changes need one daemon-reload at most.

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
use systemd::Systemd;
use unitfile::UnitName;

use crate::agent::Agent;
use crate::failure::{systemd_failure, with_causes};
use crate::runs::{remove_stamp, resume};
use crate::unit_files::UnitFiles;
use results::Results;

/// The actions of a batch, in the order in which they are carried out. [`agent_plan::Action`] describes
/// them.
#[derive(Debug, Default)]
pub(crate) struct FileBatch {
    /// Each with whether other units refer to it.
    pub(crate) removals: Vec<(UnitName, bool)>,
    pub(crate) writes: Vec<Arc<Version>>,
    /// The written units that keep running, each with whether it must reload.
    pub(crate) running: BTreeMap<UnitName, bool>,
    pub(crate) checks: Vec<Arc<Version>>,
    pub(crate) claims: Vec<(Claim, Assignment)>,
    pub(crate) must_reload: bool,
    pub(crate) restarts: BTreeSet<UnitName>,
    pub(crate) harmful_stamps: Vec<UnitName>,
    pub(crate) resumes: Vec<(Arc<Version>, Assignment)>,
}

impl FileBatch {
    /// The other actions accompany a write, a check or a restart.
    pub(crate) fn is_empty(&self) -> bool {
        self.removals.is_empty()
            && self.writes.is_empty()
            && self.checks.is_empty()
            && self.restarts.is_empty()
    }

    /// Carries out all actions, and returns an event for each unit. A failure affects only its own unit.
    pub(crate) async fn apply(mut self, agent: &Agent) -> Vec<(UnitName, UnitEvent)> {
        let (systemd, files) = (agent.systemd(), &agent.files);
        let mut results = Results::default();
        remove::remove_files(systemd, files, &agent.runs, &self.removals, &mut results).await;
        self.mark_outdated(files);
        self.must_reload |= agent.write_files(&self, &mut results).await;
        let mut new_links = agent.create_links(&self.writes, &mut results).await;
        agent.own_units.remove_taken_aliases(&mut new_links);
        check::check_files(files, &self.checks, &mut results).await;

        let versions = self.writes.iter().chain(&self.checks);
        let with_ports = Vec::from_iter(versions.filter(|version| {
            !version.spec.requirements.auto_ports.is_empty()
                && !version.spec.names.record.is_template()
        }));
        self.must_reload |=
            ports::replace_taken(systemd, files, &with_ports, &self.restarts, &mut results).await;
        Box::pin(ports::close_private(agent, &self, &mut results)).await;
        let claimed = self.claim(agent, &mut results).await;
        let must_reload = self.must_reload || (!claimed.is_empty() && agent.fence.needs_reload());
        let mut changed = results.changed();
        let mut written = changed.clone();
        written.retain(|name| results.is_written(name));
        // count these units as changed: an earlier batch may have ended between the change of a
        // port and the reload
        changed.extend(
            with_ports
                .iter()
                .map(|version| version.spec.names.record.clone()),
        );
        let changes = reload::Changes {
            written,
            all: &changed,
            new_links: &new_links,
        };
        match reload::reload_if_needed(systemd, &agent.counters, changes, must_reload).await {
            Ok(true) => agent.fence.reloaded(),
            Ok(false) => {}
            // fail the claimed units too: without the reload, systemd would not stop them with the
            // lease
            Err(error) => {
                for name in changed.iter().chain(claimed).chain(&self.restarts) {
                    results.revoke(name, systemd_failure("reload", &error));
                }
            }
        }

        self.restart(systemd, files, &mut results).await;
        self.resumes
            .retain(|(version, _)| results.continues(&version.spec.names.record));
        let stamps = systemd.timer_stamps();
        if let Some(stamps) = &stamps {
            let timers = self
                .harmful_stamps
                .iter()
                .filter(|timer| results.continues(timer));
            timers.for_each(|timer| remove_stamp(stamps, timer));
        }
        for (name, outcome) in Box::pin(resume(
            &self.resumes,
            &agent.registry,
            stamps,
            &agent.run_writer,
            files,
        ))
        .await
        {
            results.set_outcome(&name, outcome);
        }
        results.into_events()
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

    /// Returns the units that were claimed.
    async fn claim(&self, agent: &Agent, results: &mut Results) -> Vec<&UnitName> {
        let mut claimed = Vec::new();
        for (claim, assignment) in &self.claims {
            let name = &claim.unit;
            if !results.continues(name) {
                continue;
            }
            match agent.fence.acquire(claim, Some(assignment), false).await {
                Ok(()) => claimed.push(name),
                Err(failure) => results.set_outcome(name, Outcome::Failed(failure)),
            }
        }
        claimed
    }

    async fn restart(&self, systemd: &dyn Systemd, files: &UnitFiles, results: &mut Results) {
        for unit in &self.restarts {
            if !results.continues(unit) {
                continue;
            }
            if let Err(error) = systemd.try_restart(unit).await {
                results.revoke(unit, systemd_failure("restart", &error));
                continue;
            }
            results.set_outcome(unit, Outcome::Done);
            if let Err(error) = files.mark_outdated(unit, false) {
                tracing::warn!(%unit, error = %with_causes(&error), "cannot remove restart mark");
            }
        }
    }
}
