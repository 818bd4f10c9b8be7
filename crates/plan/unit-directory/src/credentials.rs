//! What a deployment does with the credentials of its set.
//!
//! A credential gets its value from a file in a set's directory, or from `fleetctl credential set`.
//! Each value has a version, which the unit files name. A user with the read-only role `viewer`
//! must not learn whether a guessed value is right. Such a user's plan compares only sizes, and
//! counts a value of the same size as unchanged.
//!
//! The plan of a directory takes three steps, in this order. `protect_stored_values` drops the
//! files that must not replace a value, `add_to` gives each remaining value a version, and
//! `compare` decides which credentials are set, kept or deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api_types::v2::Credential;
use api_types::warning::{Warning, WarningKind};
use deployment_plan::Request;
use model::Cluster;
use model::credentials::used_credentials;
use model::deployment::{CredentialAction, DeployedCredential};
use model::limits::{check_credential, check_credentials};
use model::text::names;

use crate::{Refusal, UnitDirectory, is_optional_credential};

/// Stands for the version of a value that is not stored yet.
const NEW_VERSION: &str = "new";

/// The credentials of a cluster, and how the values of a directory relate to them.
#[derive(Debug, Clone, Default)]
pub struct KnownCredentials {
    /// The latest version of each credential, by name.
    latest: BTreeMap<String, Credential>,
    /// The versions of the directory's values, by credential name. A value that has no version yet
    /// is missing. `None` if the caller may compare only sizes.
    pub versions: Option<BTreeMap<String, String>>,
}

/// What happens to a credential's file when the cluster already has a value with that name.
enum FileVerdict {
    /// The file stays in the plan.
    Use,
    /// The file replaces a value from `fleetctl credential set`, with a warning.
    UseAndWarn,
    /// The stored value stays, as `--keep-credentials` asks.
    Ignore,
    /// The stored value stays, and a warning suggests `--take-over`.
    IgnoreAndWarn,
}

impl FileVerdict {
    /// Judges the file at `path`. `is_same` says that it has the stored value, and `keep` is
    /// `--keep-credentials`. An optional file is hidden, or in a sub-directory.
    fn of(path: &Path, stored: &Credential, is_same: bool, request: &Request, keep: bool) -> Self {
        let is_in_this_set = stored.set == *request.set;
        // `fleetctl credential set` stores a value outside of any set, or overrides a set's value
        let is_from_command = stored.set.is_empty() || (is_in_this_set && stored.overridden);
        let has_conflict = if is_from_command {
            !is_same
        } else {
            !is_in_this_set
        };
        if !has_conflict {
            return FileVerdict::Use;
        }
        if is_from_command && keep {
            FileVerdict::Ignore
        } else if request.take_over {
            FileVerdict::Use
        } else if is_optional_credential(path) {
            FileVerdict::IgnoreAndWarn
        } else if is_from_command {
            FileVerdict::UseAndWarn
        } else {
            // the value belongs to another set, so `compare` will refuse the deployment
            FileVerdict::Use
        }
    }
}

impl KnownCredentials {
    /// Takes the latest version of each credential. No value is compared yet.
    pub fn new(latest: Vec<Credential>) -> Self {
        KnownCredentials {
            latest: latest
                .into_iter()
                .map(|credential| (credential.name.clone(), credential))
                .collect(),
            versions: None,
        }
    }

    /// The latest version of one credential.
    pub(crate) fn get(&self, name: &str) -> Option<&Credential> {
        self.latest.get(name)
    }

    /// The latest version of each credential.
    pub fn present(&self) -> Vec<DeployedCredential> {
        let unchanged = |credential| deployed(credential, CredentialAction::Unchanged);
        self.latest.values().map(unchanged).collect()
    }

    /// Removes the directory's credentials that must not replace a stored value, and returns
    /// warnings. [`FileVerdict::of`] has the rule.
    pub(crate) fn protect_stored_values(
        &self,
        request: &mut Request,
        directory: &mut UnitDirectory,
        keep: bool,
    ) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for (name, latest) in &self.latest {
            let (Some(value), Some(path)) = (
                directory.credentials.get(name),
                directory.credential_path(name),
            ) else {
                continue;
            };
            let is_same = match &self.versions {
                Some(versions) => versions.get(name) == Some(&latest.version),
                None => latest.size == value.len() as u64,
            };
            let file = path.display();
            match FileVerdict::of(path, latest, is_same, request, keep) {
                FileVerdict::Use => continue,
                FileVerdict::UseAndWarn => {
                    warnings.push(WarningKind::CredentialReplaced.says(format!(
                        "{file} replaces the value that \"fleetctl credential set {name}\" has \
                         stored; --keep-credentials keeps it"
                    )));
                    continue;
                }
                FileVerdict::Ignore => {}
                FileVerdict::IgnoreAndWarn => {
                    warnings.push(WarningKind::CredentialIgnored.says(format!(
                        "{file} is ignored: the credential {name} has a value from \
                         elsewhere; --take-over replaces it"
                    )));
                }
            }
            directory.credentials.remove(name);
            // list the set's stored value, or `--prune` would delete it
            if latest.set == *request.set {
                let unchanged = deployed(latest, CredentialAction::Unchanged);
                request.credentials.push(unchanged);
            }
        }
        warnings
    }

    /// The warning that an undo returns credentials to earlier values.
    pub(crate) fn returning_values(&self, request: &Request) -> Option<Warning> {
        let used = request.units.values();
        let used = used.flat_map(|unit| used_credentials(&unit.file));
        let used = used.filter_map(|credential| Some((credential.name, credential.version?)));
        let own = request.credentials.iter();
        let own = own.map(|credential| (credential.name.clone(), credential.version.clone()));
        let returning = used.chain(own).filter_map(|(name, version)| {
            let latest = self.latest.get(&name)?;
            (latest.version != version).then_some(latest.name.as_str())
        });
        returning_credentials(returning.collect())
    }

    /// The credentials of a set that a request does not have.
    pub(crate) fn others(
        &self,
        request: &Request,
        action: CredentialAction,
    ) -> Vec<DeployedCredential> {
        let requested: BTreeSet<&String> = request
            .credentials
            .iter()
            .map(|credential| &credential.name)
            .collect();
        let others = self.latest.values();
        let others = others.filter(|credential| {
            credential.set == *request.set && !requested.contains(&credential.name)
        });
        others.map(|latest| deployed(latest, action)).collect()
    }

    /// Adds the credentials of a directory to a request, and pins their versions in its unit files.
    /// Returns the names of the credentials that count as unchanged only because their size is.
    pub(crate) fn add_to(
        &self,
        request: &mut Request,
        directory: &mut UnitDirectory,
    ) -> Result<Vec<String>, Refusal> {
        let (mut reasons, mut uncompared) = (Vec::new(), Vec::new());
        for (name, value) in &directory.credentials {
            let too_large = check_credential(name, value.len()).err();
            reasons.extend(too_large.map(|error| error.to_string()));
            let size = value.len() as u64;
            let version = match &self.versions {
                Some(versions) => versions.get(name),
                // compare only the sizes, which every user can list, so as not to reveal the value
                None => {
                    let same_size = self
                        .latest
                        .get(name)
                        .filter(|credential| credential.size == size);
                    uncompared.extend(same_size.map(|_| name.clone()));
                    same_size.map(|latest| &latest.version)
                }
            };
            request.credentials.push(DeployedCredential {
                name: name.clone(),
                version: version.map_or(NEW_VERSION, String::as_str).to_owned(),
                size,
                action: CredentialAction::Set,
                is_first: false,
            });
            request.own_credentials.push(name.clone());
        }
        let latest = self
            .latest
            .values()
            .map(|credential| (&credential.name, &credential.version));
        let own = request
            .credentials
            .iter()
            .map(|credential| (&credential.name, &credential.version));
        let versions = latest
            .chain(own)
            .map(|(name, version)| (name.clone(), version.clone()));
        let versions: BTreeMap<String, String> = versions.collect();
        let missing = directory.used_credentials().into_iter();
        let missing = missing.filter(|name| !versions.contains_key(name));
        reasons.extend(missing.map(|name| missing_credential(&name)));
        directory.credential_versions = versions;
        refuse(reasons).map(|()| uncompared)
    }

    /// Decides what happens to each credential of a request, and adds the other ones of its set.
    ///
    /// # Errors
    /// Another set has one of them, or a unit would get more than systemd can pass.
    pub(crate) fn compare(&self, request: &mut Request, cluster: &Cluster) -> Result<(), Refusal> {
        let set = &*request.set;
        let mut reasons = Vec::new();
        for credential in &mut request.credentials {
            let latest = self.latest.get(&credential.name);
            credential.is_first = latest.is_none();
            let Some(latest) = latest else {
                continue;
            };
            if latest.set == set && latest.version == credential.version {
                credential.action = CredentialAction::Unchanged;
            } else if !["", set].contains(&latest.set.as_str()) && !request.take_over {
                reasons.push(format!(
                    "credential {} belongs to the set {:?}, not to {set:?}: run a second copy with \
                     --namespace, rename it in one of the directories, or replace the value of \
                     {:?} with --take-over",
                    latest.name, latest.set, latest.set
                ));
            }
        }
        reasons.extend(self.check_sizes(request, cluster));
        // the deployment also lists the credentials that it keeps, so that an undo can restore them
        let action = if request.prune {
            CredentialAction::Delete
        } else {
            CredentialAction::Unchanged
        };
        let others = self.others(request, action);
        request.credentials.extend(others);
        refuse(reasons)
    }

    /// Checks that systemd can pass to each unit of the request and of the cluster what it will use.
    fn check_sizes(&self, request: &Request, cluster: &Cluster) -> Vec<String> {
        let latest = self
            .latest
            .values()
            .map(|credential| (&credential.name, credential.size));
        let requested = request
            .credentials
            .iter()
            .map(|credential| (&credential.name, credential.size));
        let sizes: BTreeMap<&String, u64> = latest.chain(requested).collect();
        let size = |name: &String| {
            let size = sizes.get(name).copied().unwrap_or(0);
            usize::try_from(size).unwrap_or(usize::MAX)
        };
        let mut actions = request
            .credentials
            .iter()
            .map(|credential| credential.action);
        let has_new_values = actions.any(|action| action == CredentialAction::Set);
        let stored = cluster.units.values().filter(|_| has_new_values);
        let stored =
            stored.filter_map(|unit| Some((&unit.name, &cluster.files.get(&unit.hash)?.file)));
        let requested = request.units.iter().map(|(name, unit)| (name, &unit.file));
        let files: BTreeMap<_, _> = stored.chain(requested).collect();
        let mut errors = files.into_iter().filter_map(|(unit, file)| {
            let used = used_credentials(file);
            let used = used
                .iter()
                .map(|credential| (credential.name.as_str(), size(&credential.name)));
            check_credentials(unit.as_str(), used).err()
        });
        Vec::from_iter(errors.next().map(|error| error.to_string()))
    }
}

fn deployed(latest: &Credential, action: CredentialAction) -> DeployedCredential {
    DeployedCredential {
        name: latest.name.clone(),
        version: latest.version.clone(),
        size: latest.size,
        action,
        is_first: false,
    }
}

/// The error for a credential that a unit names and the cluster does not have. systemd would start
/// the unit without it.
pub fn missing_credential(name: &str) -> String {
    format!(
        "the cluster has no credential {name}: create it with \"fleetctl credential set {name}\", \
         or name a file on the machines with \"LoadCredential={name}:PATH\""
    )
}

/// The warning that an undo returns these credentials to earlier values; none if there are none.
pub fn returning_credentials(returning: BTreeSet<&str>) -> Option<Warning> {
    (!returning.is_empty()).then(|| {
        WarningKind::CredentialReturns.says(format!(
            "credentials return to earlier values: {}; --keep-credentials keeps the present \
             ones",
            names(&Vec::from_iter(returning))
        ))
    })
}

fn refuse(reasons: Vec<String>) -> Result<(), Refusal> {
    if reasons.is_empty() {
        Ok(())
    } else {
        Err(Refusal(reasons))
    }
}
