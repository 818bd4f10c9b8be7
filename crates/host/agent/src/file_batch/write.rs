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
        let credentials =
            read_credentials(self.credentials.as_deref(), &self.files, &accepted).await;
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
            Vec::from_iter(accepted.iter().map(write))
        });
        let written = written.await.unwrap_or_else(|error| {
            let failure = Failure::transient(format!("cannot write unit files: {error}"));
            vec![Err(failure); names.len()]
        });
        let with_new_drop_ins = names
            .iter()
            .zip(&written)
            .filter(|(_, written)| **written == Ok(true));
        let with_new_drop_ins = BTreeSet::from_iter(with_new_drop_ins.map(|(name, _)| name));
        let specs = versions.iter().map(|version| &version.spec);
        let specs =
            Vec::from_iter(specs.filter(|spec| with_new_drop_ins.contains(&spec.names.record)));
        let must_reload = may_miss_drop_ins(self.systemd(), &self.files, &specs).await;
        for (name, written) in names.iter().zip(written) {
            let install_problem = None;
            match written {
                Ok(_) => results.set_change(name, FileChange::Written { install_problem }),
                Err(failure) => {
                    // only for a managed unit: any other unit with this name is not fleetd's to
                    // stop or remove
                    if self.files.is_managed(name) {
                        results.set_change(name, FileChange::Uncertain);
                    }
                    results.set_outcome(name, Outcome::Failed(failure));
                }
            }
        }
        must_reload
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

/// Writes the files of one unit. Returns whether its drop-ins have changed.
fn write_file(
    files: &UnitFiles,
    contents: &Contents<'_>,
    keeps_running: bool,
) -> Result<bool, Failure> {
    let name = contents.unit();
    tracing::info!(unit = %name, hash = %contents.version.hash, "writing unit file");
    // remove the mark first: if this process ends before the unit is started, the next agent must
    // not take it for started
    if !keeps_running {
        files.remove_launch_mark(name)?;
    }
    Ok(files.write(contents)?)
}
