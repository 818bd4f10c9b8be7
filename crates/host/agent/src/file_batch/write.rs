//! Writes unit files and their credentials to disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_plan::{Failure, FileChange, Outcome, Version};
use unitfile::UnitName;

use super::FileBatch;
use super::reload::may_miss_drop_ins;
use super::results::Results;
use crate::Agent;
use crate::blocking::run_blocking;
use crate::credentials::read_credentials;
use crate::failure::systemd_failure;
use crate::unit_files::{Contents, Credentials, Generated, UnitFiles};

/// What a write has done to the drop-ins of a unit.
#[derive(Clone, Copy)]
enum DropIns {
    Changed,
    Unchanged,
}

impl Agent {
    /// Writes the unit files of a batch, and notes each outcome in `results`. Returns whether
    /// systemd must reload its files, because it may not notice the changed drop-ins.
    pub(super) async fn write_files(&self, batch: &FileBatch, results: &mut Results) -> bool {
        let versions = &batch.writes;
        let name = |version: &Arc<Version>| version.spec.names.record.clone();
        self.refuse_own_units(versions.iter().map(name), results)
            .await;
        let generated = Box::pin(self.generate_services(versions, results)).await;
        let mut accepted = versions.to_vec();
        accepted.retain(|version| results.continues(&version.spec.names.record));
        if accepted.is_empty() {
            return false;
        }
        let names: Vec<UnitName> = accepted.iter().map(name).collect();
        let written = self.write_to_disk(batch, accepted, generated).await;
        let with_new_drop_ins: BTreeSet<&UnitName> = names
            .iter()
            .zip(&written)
            .filter(|(_, written)| matches!(written, Ok(DropIns::Changed)))
            .map(|(name, _)| name)
            .collect();
        let specs = versions.iter().map(|version| &version.spec);
        let specs =
            Vec::from_iter(specs.filter(|spec| with_new_drop_ins.contains(&spec.names.record)));
        let must_reload = may_miss_drop_ins(self.systemd(), &self.files, &specs).await;
        for (name, written) in names.iter().zip(written) {
            let install_problem = None;
            match written {
                Ok(_) => results.set_change(name, FileChange::Written { install_problem }),
                Err(failure) => {
                    // The files may be half written. That matters only if they are fleetd's: any
                    // other unit with this name must not be stopped or removed.
                    if self.files.is_managed(name) {
                        results.set_change(name, FileChange::Uncertain);
                    }
                    results.set_outcome(name, Outcome::Failed(failure));
                }
            }
        }
        must_reload
    }

    /// Fetches the credentials of `versions`, and writes their files on a blocking thread. Returns
    /// one result for each version, in their order.
    async fn write_to_disk(
        &self,
        batch: &FileBatch,
        versions: Vec<Arc<Version>>,
        generated: BTreeMap<UnitName, Generated>,
    ) -> Vec<Result<DropIns, Failure>> {
        let count = versions.len();
        let credentials =
            read_credentials(self.credentials.as_deref(), &self.files, &versions).await;
        let (files, running) = (Arc::clone(&self.files), batch.running.clone());
        let written = run_blocking(move || {
            let no_credentials = Ok(Credentials::new());
            let write = |version: &Arc<Version>| {
                let credentials = credentials.get(&version.hash).unwrap_or(&no_credentials);
                let credentials = credentials.as_ref().map_err(Failure::clone)?;
                let name = &version.spec.names.record;
                let contents = Contents {
                    version,
                    credentials,
                    generated: generated.get(name),
                };
                write_file(&files, &contents, running.contains_key(name))
            };
            Vec::from_iter(versions.iter().map(write))
        });
        written.await.unwrap_or_else(|error| {
            let failure = Failure::transient(format!("cannot write unit files: {error}"));
            vec![Err(failure); count]
        })
    }

    /// Returns the unit files of the Quadlets among the versions.
    async fn generate_services(
        &self,
        versions: &[Arc<Version>],
        results: &mut Results,
    ) -> BTreeMap<UnitName, Generated> {
        let mut generated = BTreeMap::new();
        for version in versions {
            let name = &version.spec.names.record;
            match self.containers.generate(version).await {
                Ok(Some(service)) => {
                    let login = self.containers.login(&version.file).await;
                    generated.insert(name.clone(), Generated { service, login });
                }
                Ok(None) => {}
                Err(failure) => results.set_outcome(name, Outcome::Failed(failure)),
            }
        }
        generated
    }

    /// Refuses units with names that belong to this machine, such as those of its packages.
    async fn refuse_own_units(&self, names: impl Iterator<Item = UnitName>, results: &mut Results) {
        let new: Vec<UnitName> = names.filter(|name| !self.files.is_managed(name)).collect();
        match self.own_units.refuse(new.clone()).await {
            Ok(refused) => {
                for (name, origin) in refused {
                    let problem = format!(
                        "this machine has a {name} of its own ({origin}); choose another name for the unit"
                    );
                    results.set_outcome(&name, Outcome::Failed(Failure::transient(problem)));
                }
            }
            Err(error) => {
                for name in new {
                    results.set_outcome(&name, Outcome::Failed(systemd_failure("status", &error)));
                }
            }
        }
    }
}

/// Writes the files of one unit.
fn write_file(
    files: &UnitFiles,
    contents: &Contents<'_>,
    keeps_running: bool,
) -> Result<DropIns, Failure> {
    let name = contents.unit();
    tracing::info!(unit = %name, hash = %contents.version.hash, "writing unit file");
    // The launch mark is a file which says that the unit was started. Remove it first: if fleetd
    // ends after the write, the next agent must not take the new version for started.
    if !keeps_running {
        files.remove_launch_mark(name)?;
    }
    let has_new_drop_ins = files.write(contents)?;
    Ok(if has_new_drop_ins {
        DropIns::Changed
    } else {
        DropIns::Unchanged
    })
}
