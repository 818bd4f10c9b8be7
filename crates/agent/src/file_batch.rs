//! Changes unit files in batches, so that many changes need one daemon-reload at most.

mod install;
mod reload;
mod remove;
mod restart;
mod write;

pub(crate) use restart::complete_restarts;
pub(crate) use write::run_blocking;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fleet::{Assignment, Requirements};
use systemd::Systemd;
use unitfile::{Hash, UnitFile, UnitName};

use crate::agent::Agent;
use crate::failure::Failure;
use crate::runs::{Resumed, resume};
use crate::start_gate::StartGate;
use write::FileWriter;

/// Unit files to remove and to write, and the units to start afterwards.
#[derive(Debug, Default)]
pub(crate) struct FileBatch {
    pub(crate) removals: Vec<UnitName>,
    pub(crate) writes: BTreeMap<UnitName, Hash>,
    pub(crate) starts: BTreeMap<UnitName, Assignment>,
    /// Units to restart if they are up, when systemd has loaded their files.
    pub(crate) restarts: BTreeSet<UnitName>,
    pub(crate) start_gate: StartGate,
    /// Unit files that need not be read from the registry.
    pub(crate) known_files: BTreeMap<Hash, Arc<UnitFile>>,
}

/// The result of a batch.
#[derive(Debug, Default)]
pub(crate) struct PreparedBatch {
    pub(crate) changes: FileChanges,
    /// Units whose files are in place but that must not start yet.
    pub(crate) start_blockers: BTreeMap<UnitName, Failure>,
    /// Jobs that need no start, because they have succeeded already.
    pub(crate) finished_jobs: BTreeSet<UnitName>,
}

/// The change to each unit's file, or why it failed.
pub(crate) type FileChanges = BTreeMap<UnitName, Result<FileChange, Failure>>;

/// A change to a unit file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FileChange {
    /// The file and everything that belongs to it was removed.
    Removed,
    /// The file was written.
    Written {
        hash: Hash,
        /// Why its `[Install]` links could not be created.
        install_problem: Option<String>,
        /// Whether systemd would not notice the change.
        must_reload: bool,
    },
    /// The right file was there already.
    Unchanged,
}

impl FileBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.removals.is_empty() && self.writes.is_empty() && self.starts.is_empty()
    }

    /// Puts all files in place and prepares the starts. A failure affects only its own unit.
    pub(crate) async fn apply<S: Systemd>(mut self, agent: &Agent<S>) -> PreparedBatch {
        let Agent {
            files,
            registry,
            fence,
            ..
        } = agent;
        let systemd = agent.systemd();
        // an operator may have deleted the file of a unit to start
        for (name, assignment) in &self.starts {
            if !files.path(name).exists() {
                self.writes.insert(name.clone(), assignment.hash);
            }
        }
        let mut changes = remove::remove_files(systemd, files, &agent.runs, self.removals).await;
        let writer = FileWriter {
            files,
            registry,
            own_units: &agent.own_units,
            credentials: agent.credentials.as_deref(),
        };
        let is_written = |name: &&UnitName| self.writes.contains_key(*name);
        restart::prepare(files, self.restarts.iter().filter(is_written));
        changes.extend(writer.write(&self.writes, &self.known_files).await);
        let mut new_links =
            install::create_links(systemd, files, agent.in_unit_path, &mut changes).await;
        agent.own_units.remove_taken_aliases(&mut new_links);

        let requirements: BTreeMap<UnitName, Requirements> = self
            .starts
            .keys()
            .map(|name| (name.clone(), files.requirements(name)))
            .collect();
        let mut start_blockers = self
            .start_gate
            .blockers(files, registry, &requirements)
            .await;
        let mut claimed_units = Vec::new();
        for (name, assignment) in &self.starts {
            let is_ready =
                !matches!(changes.get(name), Some(Err(_))) && !start_blockers.contains_key(name);
            if !is_ready || !requirements[name].fence {
                continue;
            }
            match fence.claim_before_start(name, assignment).await {
                Ok(true) => claimed_units.push(name.clone()),
                Ok(false) => {}
                Err(failure) => drop(start_blockers.insert(name.clone(), failure)),
            }
        }

        let must_reload = (!claimed_units.is_empty() && fence.needs_reload())
            || changes.values().any(must_reload);
        let reloaded = reload::reload_if_needed(
            systemd,
            fence,
            &agent.counters,
            &mut changes,
            &new_links,
            must_reload,
        );
        if let Err(failure) = reloaded.await {
            // without the reload, systemd would not stop these units with the lease
            start_blockers.extend(
                claimed_units
                    .into_iter()
                    .map(|name| (name, failure.clone())),
            );
        }
        for name in self.starts.keys() {
            changes
                .entry(name.clone())
                .or_insert(Ok(FileChange::Unchanged));
        }
        for name in &self.restarts {
            if changes.get(name).is_some_and(Result::is_ok)
                && let Err(error) = restart::restart(systemd, files, name).await
            {
                changes.insert(name.clone(), Err(Failure::of_systemd("restart", &error)));
            }
        }
        // a machine that starts units without the cluster cannot read their runs
        let is_member = self.start_gate.machine.is_some();
        self.starts.retain(|name, _| {
            is_member && changes[name].is_ok() && !start_blockers.contains_key(name)
        });
        let stamps = systemd.timer_stamps();
        let Resumed { finished, blocked } = Box::pin(resume(
            &self.starts,
            files,
            registry,
            stamps,
            &agent.run_writer,
        ))
        .await;
        start_blockers.extend(blocked);
        PreparedBatch {
            changes,
            start_blockers,
            finished_jobs: finished,
        }
    }
}

fn must_reload(change: &Result<FileChange, Failure>) -> bool {
    let written = change.as_ref();
    written.is_ok_and(|change| {
        matches!(
            change,
            FileChange::Written {
                must_reload: true,
                ..
            }
        )
    })
}

fn all_failed(names: impl IntoIterator<Item = UnitName>, failure: &Failure) -> FileChanges {
    names
        .into_iter()
        .map(|name| (name, Err(failure.clone())))
        .collect()
}
