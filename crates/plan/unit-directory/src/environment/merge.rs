//! Keeps the overridden variables when a directory is applied, and finds the values that an older
//! copy of the directory would bring back.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::ApplyRequest;
use api_types::warning::{Warning, WarningKind};
use model::deployment::Deployment;
use model::text::shell_word;
use model::{Cluster, Phase};

use super::overrides::Overrides;
use super::sources::readers_of;
use super::{Environment, PresentFile, all_names};
use crate::{Refusal, UnitDirectory};

impl Environment {
    /// Puts the overridden variables into the credentials of a directory. Returns a warning for each
    /// file that has other values for them. With `--take-over`, the values in the files count.
    ///
    /// Also asks for the earlier values of the credentials that change, for [`Self::stale_values`].
    ///
    /// # Errors
    /// The units of the directory cannot get an overridden value.
    pub fn keep_overrides(
        &mut self,
        directory: &mut UnitDirectory,
        request: &ApplyRequest,
        cluster: &Cluster,
    ) -> Result<Vec<Warning>, Refusal> {
        let (mut warnings, mut new_readers) = (Vec::new(), None);
        for (name, file, stored) in self.own_files() {
            let mut overrides = Overrides::of(stored, file.readers);
            if overrides.0.is_empty() {
                continue;
            }
            let new_readers = new_readers.get_or_insert_with(|| {
                let units = directory.units();
                let files = units.filter_map(|unit| directory.unit_file(unit).ok().flatten());
                readers_of(&Vec::from_iter(files))
            });
            let Some(&readers) = new_readers.get(name) else {
                continue;
            };
            // A fresh clone lacks the file. The stored value stands in for it, or the units might
            // get the version from before a deployment in progress.
            let Some(value) = directory.credentials.get(name) else {
                let value = stored.as_bytes().to_vec();
                directory.credentials.insert(name.to_owned(), value);
                continue;
            };
            let path = path_of(directory, name);
            let text = str::from_utf8(value).map_err(|_| {
                Refusal::new(format!("{path} is not UTF-8; save it in that encoding"))
            })?;
            let values = readers.values(text);
            let differs = |(name, value): (&String, &String)| {
                let overridden = overrides.0.get(name)?;
                (overridden.as_ref() != Some(value)).then(|| name.clone())
            };
            let differing = BTreeSet::from_iter(values.iter().filter_map(differs));
            if !differing.is_empty() && !request.keep_credentials {
                let (names, set) = (all_names(&differing), shell_word(&self.set));
                warnings.push(if request.take_over {
                    overrides.0.retain(|name, _| !differing.contains(name));
                    Warning::note(format!(
                        "{path} replaces what \"fleetctl credential\" has changed: {names}"
                    ))
                } else {
                    WarningKind::StaleVariable.says(format!(
                        "{path} is ignored for variables that were changed with \"fleetctl \
                         credential\": {names}; delete their lines, or use them with \"fleetctl \
                         credential set --set {set}\" or --take-over"
                    ))
                });
            }
            let merged = overrides.apply_to(text, readers).map_err(Refusal::new)?;
            directory.credentials.insert(name.to_owned(), merged.into());
        }
        let changed = self.changed_files(directory).map(|(name, ..)| name);
        let earlier = Vec::from_iter(changed.flat_map(|name| {
            let versions = self.history(name, cluster).into_iter();
            versions.map(|(_, version)| (name.to_owned(), version))
        }));
        self.wanted.extend(earlier);
        Ok(warnings)
    }

    /// Warns of the variables that return to a value which another copy of the directory has
    /// replaced. `author` and `path` identify this copy, which may take back its own changes.
    pub fn stale_values(
        &self,
        directory: &UnitDirectory,
        (author, path): (&str, &str),
        cluster: &Cluster,
    ) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for (name, file, stored, text) in self.changed_files(directory) {
            let history = self.history(name, cluster).into_iter();
            let history = Vec::from_iter(history.filter_map(|(deployment, version)| {
                Some((deployment, file.readers.values(self.text(name, &version)?)))
            }));
            let (present, new) = (file.readers.values(stored), file.readers.values(text));
            let mut stale: BTreeMap<(u64, &str), Vec<&String>> = BTreeMap::new();
            for (variable, value) in &new {
                let old = present.get(variable);
                let same = history.iter().take_while(|(_, it)| it.get(variable) == old);
                let (since, before) = history.split_at(same.count());
                if old != Some(value)
                    && let Some((changed_by, _)) = since.last()
                    && (&*changed_by.author, &*changed_by.directory) != (author, path)
                    && before.iter().any(|(_, it)| it.get(variable) == Some(value))
                {
                    let changed_by = (changed_by.number, &*changed_by.author);
                    stale.entry(changed_by).or_default().push(variable);
                }
            }
            warnings.extend(stale.into_iter().map(|((number, author), variables)| {
                WarningKind::StaleVariable.says(format!(
                    "{} brings back the values from before deployment {number} by {author}: {}; \
                     update this copy of the file, or delete it to keep the cluster's values",
                    path_of(directory, name),
                    all_names(variables)
                ))
            }));
        }
        warnings
    }

    /// The credentials that belong to the set, each with its name and text.
    fn own_files(&self) -> impl Iterator<Item = (&str, &PresentFile, &str)> {
        self.present().filter(|(_, it, _)| it.owner == *self.set)
    }

    /// The credentials that a directory changes, each with its name, stored text and new text.
    fn changed_files<'a>(
        &'a self,
        directory: &'a UnitDirectory,
    ) -> impl Iterator<Item = (&'a str, &'a PresentFile, &'a str, &'a str)> {
        self.own_files().filter_map(|(name, file, stored)| {
            let text = str::from_utf8(directory.credentials.get(name)?).ok()?;
            (text != stored).then_some((name, file, stored, text))
        })
    }

    /// The versions of a credential in the deployments that have not failed, latest first.
    fn history<'a>(&self, name: &str, cluster: &'a Cluster) -> Vec<(&'a Deployment, String)> {
        let record = cluster.sets.get(&self.set).into_iter();
        let deployments = record.flat_map(|record| &record.deployments);
        let deployments =
            deployments.filter(|it| it.phase == Phase::Succeeded || it.phase.is_active());
        let versions = deployments.filter_map(|deployment| {
            let mut credentials = cluster
                .deployment_content(deployment)?
                .credentials
                .into_iter();
            Some((deployment, credentials.find(|it| it.name == name)?.version))
        });
        versions.collect()
    }
}

fn path_of(directory: &UnitDirectory, credential: &str) -> String {
    let path = directory.credential_path(credential);
    path.map_or_else(|| credential.to_owned(), |path| path.display().to_string())
}
