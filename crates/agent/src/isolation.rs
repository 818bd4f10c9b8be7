//! Starts units on a machine that has booted and cannot reach the cluster's records.
//!
//! Global and sticky units can run nowhere else, so the last schedule decides about them. All others may
//! run on another machine by now, and wait for the cluster. So do fenced units, which need a claim.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use fleet::{Assignment, DesiredState, MachineId, Requirements};
use systemd::Systemd;
use unitfile::{Hash, UnitFile, UnitName};

use crate::agent::{Agent, AgentError};
use crate::failure::{Failure, with_causes};
use crate::file_batch::FileBatch;
use crate::last_schedule::{LastSchedule, runs_only_here};

impl<S: Systemd> Agent<S> {
    /// Whether the cluster's records answer.
    pub async fn reaches_records(&self) -> bool {
        self.registry.ping().await.is_ok()
    }

    /// Starts the units of the last schedule that can run on no other machine than this one, apart from
    /// those that fleetd has started since the machine booted. Call this before [`Agent::run`], which
    /// adopts them.
    ///
    /// # Errors
    /// The notes about unit files cannot be read.
    pub async fn start_isolated(self: &Arc<Self>, machine: &MachineId) -> Result<(), AgentError> {
        let saved = LastSchedule::read(&self.files.directories, machine).files();
        let batch = self.isolated_batch(saved)?;
        if batch.is_empty() {
            return Ok(());
        }
        let units: Vec<UnitName> = batch.starts.keys().cloned().collect();
        tracing::warn!(
            ?units,
            "cannot reach the cluster's store: starting the units that can run on no other machine"
        );
        let mut prepared = Box::pin(batch.apply(self)).await;
        for unit in units {
            let failure = match prepared.changes.remove(&unit) {
                Some(Err(failure)) => Some(failure),
                _ => prepared.start_blockers.remove(&unit),
            };
            let started = match failure {
                Some(failure) => Err(failure),
                None => self.start_alone(&unit).await,
            };
            if let Err(Failure { problem, .. }) = started {
                tracing::warn!(%unit, problem, "cannot start unit without the cluster");
            }
        }
        Ok(())
    }

    fn isolated_batch(&self, saved: BTreeMap<UnitName, UnitFile>) -> Result<FileBatch, AgentError> {
        let present = self.files.scan()?;
        let mut batch = FileBatch::default();
        for (name, file) in saved {
            let hash: Hash = file.hash();
            let found = present.get(&name);
            let runs_here = runs_only_here(&Requirements::from_unit_file(&name, &file));
            let was_started = found.is_some_and(|found| found.phase.is_launched());
            if was_started || !(runs_here || name.is_template()) {
                continue;
            }
            if found.is_none_or(|found| found.hash.is_none()) {
                batch.writes.insert(name.clone(), hash);
            }
            if runs_here {
                let assignment = Assignment::new(hash, DesiredState::Launched);
                batch.starts.insert(name, assignment);
            }
            batch.known_files.insert(hash, Arc::new(file));
        }
        Ok(batch)
    }

    async fn start_alone(&self, name: &UnitName) -> Result<(), Failure> {
        tracing::info!(unit = %name, "starting unit");
        self.counters.starts.fetch_add(1, Relaxed);
        let job = self.systemd.start(name).await;
        job.map_err(|error| Failure::of_systemd("start", &error))?;
        // the unit runs all the same
        if let Err(error) = self.files.mark_launched(name) {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot write launch mark");
        }
        Ok(())
    }
}
