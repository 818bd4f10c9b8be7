//! The variables of a set: those in the credentials that its units read with `EnvironmentFile=`.
//!
//! A variable that `fleetctl credential` has set or removed is *overridden*: it keeps that state,
//! whatever the set's directory says. The credential itself lists such variables in a comment. So
//! the list is encrypted, returns with an undo, and needs no record of its own.
//!
//! | file | content |
//! |---|---|
//! | `syntax` | reads and writes assignments, as systemd and podman do |
//! | `overrides` | the overridden variables in the text of a credential |
//! | `sources` | where a unit gets its variables |
//! | `edit` | the deployment that sets and removes variables |
//! | `merge` | keeps the overrides when a directory is applied, and finds outdated values |
//! | `lost` | warns of variables that a change takes away |
//!
//! No message contains a value.

mod edit;
mod lost;
mod merge;
mod overrides;
mod sources;
mod syntax;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::v2::Variable;
use deployment_plan::Request;
use model::deployment::{CredentialAction, DeployedCredential, SetRecord};
use model::{Cluster, Rollout};
use unitfile::{Hash, UnitFile, UnitName};

use crate::KnownCredentials;
use overrides::Overrides;
use sources::Sources;
use syntax::Readers;

pub use edit::VariableEdit;
pub use lost::lost_from_credential;

/// The name of a credential, and a version of its value.
type Version = (String, String);

/// The environment of the units of a set.
///
/// It begins without values. The caller reads those that [`Self::take_wanted`] names, and passes
/// them to [`Self::add_value`]. Without a value, nothing is said about the variables in it.
#[derive(Default)]
pub struct Environment {
    set: Arc<str>,
    units: BTreeMap<UnitName, Member>,
    /// The credentials that the units read variables from, by name.
    files: BTreeMap<String, PresentFile>,
    wanted: BTreeSet<Version>,
    values: BTreeMap<Version, String>,
}

/// A unit of the set, in the version that it has or is about to get.
struct Member {
    file: Arc<UnitFile>,
    sources: Arc<Sources>,
}

/// A credential with variables.
struct PresentFile {
    /// The version that a deployment in progress sets, or else the latest one.
    version: String,
    readers: Readers,
    /// The set that it belongs to; empty if there is none.
    owner: String,
    /// Whether `fleetctl credential set` has stored the whole value.
    is_from_command: bool,
    /// The services that read it.
    services: BTreeSet<UnitName>,
}

impl Environment {
    /// Finds the credentials with the variables of a set.
    pub fn new(cluster: &Cluster, set: &str, credentials: &KnownCredentials) -> Self {
        let mut environment = Environment {
            set: set.into(),
            units: members(cluster, set),
            ..Environment::default()
        };
        let upcoming = upcoming_versions(cluster, set);
        for (unit, member) in &environment.units {
            for (used, readers) in &member.sources.files {
                let Some(latest) = credentials.get(&used.name) else {
                    continue;
                };
                let version = upcoming.get(&used.name).unwrap_or(&latest.version);
                let file = environment.files.entry(used.name.clone());
                let file = file.or_insert_with(|| PresentFile {
                    version: version.clone(),
                    readers: *readers,
                    owner: latest.set.clone(),
                    is_from_command: latest.set.is_empty() || latest.overridden,
                    services: BTreeSet::new(),
                });
                file.readers = file.readers.and(*readers);
                file.services.insert(Rollout::service(unit));
                let versions = used.version.iter().chain([version]);
                let versions = versions.map(|version| (used.name.clone(), version.clone()));
                environment.wanted.extend(versions);
            }
        }
        environment
    }

    /// Returns the names and versions of the values to read.
    pub fn take_wanted(&mut self) -> Vec<(String, String)> {
        let wanted = std::mem::take(&mut self.wanted).into_iter();
        Vec::from_iter(wanted.filter(|version| !self.values.contains_key(version)))
    }

    /// Adds the value of a credential. A value that is not text has no variables.
    pub fn add_value(&mut self, name: &str, version: &str, value: &[u8]) {
        if let Ok(text) = str::from_utf8(value) {
            let version = (name.to_owned(), version.to_owned());
            self.values.insert(version, text.to_owned());
        }
    }

    /// Asks for the values to which an undo returns.
    pub fn want_values_of(&mut self, undo: &Request) {
        self.wanted.extend(versions_in(undo));
    }

    /// Lets an undo return the credentials that have joined the set since. The earlier deployment
    /// does not list them, so their later values would stay the latest ones.
    pub fn return_adopted(&self, undo: &mut Request) {
        for (name, version) in versions_in(undo) {
            if self
                .files
                .get(&name)
                .is_some_and(|it| it.owner == *self.set)
                && undo.credentials.iter().all(|listed| listed.name != name)
                && let Some(text) = self.text(&name, &version)
            {
                let credential = new_value(&name, &version, text);
                undo.credentials.push(credential);
            }
        }
    }

    /// Lists the variables, ordered by name. `None` if the set has no units.
    pub fn variables(&self) -> Option<Vec<Variable>> {
        let mut variables = Vec::new();
        for (credential, file, text) in self.present() {
            let overrides = Overrides::of(text, file.readers);
            let values = file.readers.values(text).into_iter();
            let values = values.filter(|(name, value)| !is_end_of_base64(name, value));
            variables.extend(values.map(|(name, _)| Variable {
                overridden: file.is_from_command || overrides.0.contains_key(&name),
                name,
                credential: credential.to_owned(),
                units: file.services.iter().map(ToString::to_string).collect(),
            }));
        }
        variables.sort_by(|a, b| a.name.cmp(&b.name));
        (!self.units.is_empty()).then_some(variables)
    }

    fn text(&self, name: &str, version: &str) -> Option<&str> {
        let version = (name.to_owned(), version.to_owned());
        self.values.get(&version).map(String::as_str)
    }

    /// The credentials whose values are known, each with its name and text.
    fn present(&self) -> impl Iterator<Item = (&str, &PresentFile, &str)> {
        let files = self.files.iter();
        files.filter_map(|(name, file)| Some((&**name, file, self.text(name, &file.version)?)))
    }
}

fn members(cluster: &Cluster, set: &str) -> BTreeMap<UnitName, Member> {
    // instances share their file
    let mut parsed: BTreeMap<Hash, Arc<Sources>> = BTreeMap::new();
    let units = cluster.units.values();
    let units = units.filter(|unit| unit.set.as_deref() == Some(set) && !unit.is_stand_in());
    let members = units.filter_map(|unit| {
        let rollout = cluster.rollouts.get(&Rollout::service(&unit.name));
        let next = rollout.and_then(|rollout| rollout.next_version(&unit.name));
        let hash = next.unwrap_or(unit.hash);
        let file = Arc::clone(&cluster.files.get(&hash)?.file);
        let sources = parsed.entry(hash);
        let sources = Arc::clone(sources.or_insert_with(|| Arc::new(Sources::of(&file))));
        Some((unit.name.clone(), Member { file, sources }))
    });
    members.collect()
}

/// The versions of credentials that the deployment in progress is going to make the latest ones.
fn upcoming_versions(cluster: &Cluster, set: &str) -> BTreeMap<String, String> {
    let active = cluster.sets.get(set).and_then(SetRecord::active);
    let active = active.filter(|deployment| deployment.failures.is_empty());
    let content = active.and_then(|deployment| cluster.deployment_content(deployment));
    let credentials = content.into_iter().flat_map(|content| content.credentials);
    let set = credentials.filter(|credential| credential.action == CredentialAction::Set);
    set.map(|it| (it.name, it.version)).collect()
}

/// The versions of the credentials from which the units of a request read variables.
fn versions_in(request: &Request) -> BTreeSet<Version> {
    let units = request.units.values();
    let files = units.flat_map(|unit| Sources::of(&unit.file).files);
    let versions = files.filter_map(|(used, _)| Some((used.name, used.version?)));
    versions.collect()
}

fn new_value(name: &str, version: &str, text: &str) -> DeployedCredential {
    DeployedCredential {
        name: name.to_owned(),
        version: version.to_owned(),
        size: text.len() as u64,
        action: CredentialAction::Set,
        is_first: false,
    }
}

/// Whether an assignment is probably the last line of a key that lacks its quotes, such as
/// `aKeyQ==`. Its name is then a part of a secret.
fn is_end_of_base64(name: &str, value: &str) -> bool {
    let has_mixed_case = name != name.to_uppercase() && name != name.to_lowercase();
    let has_only_padding = value.trim_matches(['=', '"', '\'']).is_empty();
    has_only_padding && (has_mixed_case || value.contains('='))
}

/// Joins all names. [`model::text::names`] would leave some out.
fn all_names<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(names.into_iter().map(String::as_str)).join(", ")
}
