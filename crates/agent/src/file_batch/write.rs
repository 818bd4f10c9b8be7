//! Reads unit files from the registry and writes them to disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use registry::Registry;
use systemd::Systemd;
use tokio::runtime::{Handle, RuntimeFlavor};
use unitfile::{Hash, UnitFile, UnitName};

use super::{FileChange, FileChanges, all_failed};
use crate::credentials::{CredentialSource, read_credentials};
use crate::failure::{Failure, with_causes};
use crate::own_units::OwnUnitGuard;
use crate::unit_files::{Credentials, UnitFiles};

/// The parts of an agent that put unit files and their credentials in place.
pub(super) struct FileWriter<'a, S> {
    pub(super) files: &'a Arc<UnitFiles>,
    pub(super) registry: &'a Registry,
    pub(super) own_units: &'a OwnUnitGuard<S>,
    pub(super) credentials: Option<&'a dyn CredentialSource>,
}

impl<S: Systemd> FileWriter<'_, S> {
    pub(super) async fn write(
        &self,
        writes: &BTreeMap<UnitName, Hash>,
        known_files: &BTreeMap<Hash, Arc<UnitFile>>,
    ) -> FileChanges {
        let mut changes = self.refuse_own_units(writes).await;
        let accepted: BTreeMap<UnitName, Hash> = writes
            .iter()
            .filter(|(name, _)| !changes.contains_key(*name))
            .map(|(name, hash)| (name.clone(), *hash))
            .collect();
        if accepted.is_empty() {
            return changes;
        }
        let hashes: BTreeSet<Hash> = accepted.values().copied().collect();
        changes.extend(match self.read_files(&hashes, known_files).await {
            Ok(files) => self.write_to_disk(accepted, files).await,
            Err(error) => all_failed(
                accepted.into_keys(),
                &Failure::transient(with_causes(&error)),
            ),
        });
        changes
    }

    async fn read_files(
        &self,
        hashes: &BTreeSet<Hash>,
        known_files: &BTreeMap<Hash, Arc<UnitFile>>,
    ) -> Result<BTreeMap<Hash, Arc<UnitFile>>, registry::Error> {
        let mut files = known_files.clone();
        let is_unknown = |hash: &&Hash| !known_files.contains_key(*hash);
        let unknown: Vec<Hash> = hashes.iter().filter(is_unknown).copied().collect();
        if !unknown.is_empty() {
            files.extend(self.registry.files(&unknown).await?);
        }
        files.retain(|hash, _| hashes.contains(hash));
        Ok(files)
    }

    /// Refuses units with names that belong to this machine, such as those of its packages.
    async fn refuse_own_units(&self, writes: &BTreeMap<UnitName, Hash>) -> FileChanges {
        let is_new = |name: &&UnitName| !self.files.is_managed(name);
        let new: Vec<UnitName> = writes.keys().filter(is_new).cloned().collect();
        let refused = match self.own_units.refuse(new.clone()).await {
            Ok(refused) => refused.into_iter(),
            Err(error) => return all_failed(new, &Failure::of_systemd("status", &error)),
        };
        refused
        .map(|(name, origin)| {
            let problem = format!(
                "this machine has a {name} of its own ({origin}); choose another name for the unit"
            );
            (name, Err(Failure::transient(problem)))
        })
        .collect()
    }

    async fn write_to_disk(
        &self,
        writes: BTreeMap<UnitName, Hash>,
        files: BTreeMap<Hash, Arc<UnitFile>>,
    ) -> FileChanges {
        let names: Vec<UnitName> = writes.keys().cloned().collect();
        let credentials = read_credentials(self.credentials, self.files, &files).await;
        let unit_files = Arc::clone(self.files);
        let written = run_blocking(move || {
            let mut changes = FileChanges::new();
            for (name, hash) in writes {
                let credentials = credentials
                    .get(&hash)
                    .cloned()
                    .unwrap_or(Ok(Credentials::new()));
                let written = credentials.and_then(|credentials| {
                    write_file(&unit_files, &name, hash, files.get(&hash), &credentials)
                });
                changes.insert(name, written);
            }
            changes
        });
        written.await.unwrap_or_else(|error| {
            let failure = Failure::transient(format!("cannot write unit files: {error}"));
            all_failed(names, &failure)
        })
    }
}

/// Runs blocking I/O outside of the async runtime's threads.
///
/// A single-threaded runtime belongs to a test or simulation. The work then runs in place, so that
/// no other thread influences the order of events.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => Ok(work()),
        _ => tokio::task::spawn_blocking(work).await,
    }
}

fn write_file(
    files: &UnitFiles,
    name: &UnitName,
    hash: Hash,
    file: Option<&Arc<UnitFile>>,
    credentials: &Credentials,
) -> Result<FileChange, Failure> {
    tracing::info!(unit = %name, %hash, "writing unit file");
    let Some(file) = file else {
        let problem = format!("unit file {hash} is not in the registry");
        return Err(Failure::transient(problem));
    };
    // if this process ends before the unit is started, the next agent must not take it for started
    files.remove_launch_mark(name)?;
    let has_new_credentials = files.write_credentials(name, credentials)?;
    let must_reload = files.write(name, file)? || has_new_credentials;
    Ok(FileChange::Written {
        hash,
        install_problem: None,
        must_reload,
    })
}
