//! Warns of variables that a change takes away.

use std::collections::{BTreeMap, BTreeSet};

use api_types::warning::{Warning, WarningKind};
use deployment_plan::Plan;
use model::text::names;
use model::{Cluster, Rollout};
use unitfile::Hash;

use super::sources::{Sources, readers_of};
use super::syntax::Readers;
use super::{Environment, all_names, is_end_of_base64};
use crate::UnitDirectory;

impl Environment {
    /// Adds the values of a directory, once they have their versions.
    pub fn add_values_of(&mut self, directory: &UnitDirectory) {
        for (name, value) in &directory.credentials {
            if let Some(version) = directory.credential_versions.get(name) {
                self.add_value(name, version, value);
            }
        }
    }

    /// Warns of the variables that units have now, and lack after a deployment. A variable that
    /// moves between a unit file and a credential is not lost.
    pub fn lost_variables(&self, plan: &Plan) -> Vec<Warning> {
        let mut losses: BTreeMap<BTreeSet<String>, BTreeSet<String>> = BTreeMap::new();
        // one unit stands for the instances of its service that get the same file
        let mut seen = BTreeSet::<(_, Hash)>::new();
        for unit in plan.content.units.iter().filter(|it| it.has_new_version()) {
            let service = Rollout::service(&unit.name);
            if seen.insert((service.clone(), unit.hash))
                && let Some((member, file)) =
                    self.units.get(&unit.name).zip(plan.files.get(&unit.hash))
                && let Some(old) = self.names_from(&member.sources)
                && let Some(new) = self.names_from(&Sources::of(file))
                && !old.is_subset(&new)
            {
                let services = losses.entry(&old - &new).or_default();
                services.insert(service.to_string());
            }
        }
        let warnings = losses.iter().map(|(variables, services)| {
            let services = names(&Vec::from_iter(services.iter().map(String::as_str)));
            WarningKind::LostVariable.says(format!(
                "the deployment takes variables away from {services}: {}",
                all_names(variables)
            ))
        });
        warnings.collect()
    }

    /// The names of all variables from these sources. `None` if a credential's value is unknown.
    fn names_from(&self, sources: &Sources) -> Option<BTreeSet<String>> {
        let mut all = sources.inline.clone();
        for (used, readers) in &sources.files {
            let latest = self.files.get(&used.name).map(|file| &file.version);
            let text = self.text(&used.name, used.version.as_ref().or(latest)?)?;
            all.extend(names_in(text, *readers));
        }
        Some(all)
    }
}

/// Warns if a unit reads variables from a credential, and its `new` value lacks some of the `old`.
pub fn lost_from_credential(
    cluster: &Cluster,
    name: &str,
    old: &[u8],
    new: &[u8],
) -> Option<Warning> {
    let hashes = BTreeSet::from_iter(cluster.units.values().map(|unit| unit.hash));
    let files = hashes.iter().filter_map(|hash| cluster.files.get(hash));
    let readers = *readers_of(files.map(|stored| &*stored.file)).get(name)?;
    let names = |value| names_in(&String::from_utf8_lossy(value), readers);
    let lost = &names(old) - &names(new);
    (!lost.is_empty()).then(|| {
        WarningKind::LostVariable.says(format!(
            "the new value of {name} lacks variables: {}; \"fleetctl credential set --set SET \
             NAME=VALUE\" changes a single one",
            all_names(&lost)
        ))
    })
}

fn names_in(text: &str, readers: Readers) -> BTreeSet<String> {
    let values = readers.values(text).into_iter();
    let values = values.filter(|(name, value)| !is_end_of_base64(name, value));
    values.map(|(name, _)| name).collect()
}
