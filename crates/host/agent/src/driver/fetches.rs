//! The fetches of the driver: they last as long as a unit is about to get their version.

use std::sync::Arc;

use agent_plan::{UnitEvent, Version};
use tokio::task::AbortHandle;
use unitfile::{Hash, UnitName};

use super::Driver;
use crate::blocking::run_blocking;
use crate::failure::with_causes;
use crate::task_result::TaskResult;
use crate::unit_files::Reservation;

/// A fetch that is in progress, or whose files are not in use yet.
pub(super) struct Fetch {
    version: Hash,
    task: AbortHandle,
    _reservation: Option<Reservation>,
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Driver {
    pub(super) fn start_fetch(&mut self, unit: UnitName, version: &Arc<Version>) {
        let manifest = version.spec.requirements.files;
        let reservation = manifest.map(|manifest| self.agent.files.trees.reserve(manifest));
        let files = manifest.zip(reservation.clone());
        let (name, hash, results) = (unit.clone(), version.hash, self.result_sender());
        let (agent, version) = (Arc::clone(&self.agent), Arc::clone(version));
        let task = self.tasks.spawn(async move {
            let report = |event| drop(results.send(TaskResult::of_units([(name.clone(), event)])));
            let progress = |line| report(UnitEvent::Fetching(hash, line));
            let fetch = async {
                if let Some((manifest, reservation)) = files {
                    agent
                        .fetch_tree(&version.spec, manifest, reservation)
                        .await?;
                }
                agent
                    .containers
                    .fetch(&version, agent.contents.clone(), &progress)
                    .await
            };
            report(UnitEvent::Fetched(hash, Box::pin(fetch).await));
        });
        let fetch = Fetch {
            version: hash,
            task,
            _reservation: reservation,
        };
        self.fetches.insert(unit, fetch);
    }

    /// Ends the fetches of versions that are in place or no longer wanted, and deletes unused files.
    pub(super) fn end_fetches(&mut self) {
        let (machine, trees) = (&self.machine, &self.agent.files.trees);
        let count = self.fetches.len();
        self.fetches.retain(|unit, fetch| {
            let next = machine.next_version(unit);
            next.is_some_and(|version| version.hash == fetch.version)
        });
        if self.fetches.len() < count {
            trees.note_unused();
        }
        if trees.take_deletion(|| machine.knows_all_versions()) {
            let files = Arc::clone(&self.agent.files);
            self.spawn(async move {
                if let Ok(Err(error)) = run_blocking(move || files.trees.delete_unused()).await {
                    tracing::warn!(error = %with_causes(&error), "cannot delete unused files");
                }
            });
        }
    }
}
