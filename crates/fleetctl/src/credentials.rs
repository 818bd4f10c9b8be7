//! The versions of credentials in local unit files, and the credentials of a directory; see
//! [`fleet::credentials`].

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow, bail};
use client::{Client, ClientError};
use directory::{PlanOptions, UnitDirectory};
use fleet::credentials::{UsedCredential, used_credentials, with_credential_versions};
use fleet::limits::{LimitExceeded, check_credential, check_credentials};
use fleet::v2::Credential;
use unitfile::UnitFile;

use crate::output;

/// Stands for the version of a value that is not set yet.
const NEW_VERSION: &str = "new";

/// The versions of the cluster's credentials. They are requested when a unit file names one.
pub(crate) struct CredentialVersions<'a> {
    client: &'a Client,
    /// The credentials, once they were requested.
    credentials: Option<Vec<Credential>>,
}

impl<'a> CredentialVersions<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        CredentialVersions {
            client,
            credentials: None,
        }
    }

    /// Returns the file with the latest versions of its credentials.
    pub(crate) async fn add_to(&mut self, file: UnitFile) -> anyhow::Result<UnitFile> {
        let used = used_credentials(&file);
        if used.is_empty() {
            return Ok(file);
        }
        if self.credentials.is_none() {
            self.credentials = match self.client.credentials().await {
                Ok(credentials) => Some(credentials),
                // fleet 1.0 leaves credentials to its machines
                Err(ClientError::NoApiV2) => return Ok(file),
                Err(error) => return Err(error).context("error retrieving the credentials"),
            };
        }
        let known = self.credentials.get_or_insert_default();
        let mut versions = BTreeMap::new();
        let mut sizes = Vec::new();
        for UsedCredential { name, .. } in used {
            let Some(credential) = known.iter().find(|known| known.name == name) else {
                return Err(not_in_cluster(&name));
            };
            sizes.push((credential.name.as_str(), size(credential)));
            versions.insert(name, credential.version.clone());
        }
        check_credentials("the unit", sizes.into_iter())?;
        Ok(with_credential_versions(&file, &versions))
    }
}

/// The error for a missing credential. systemd would start the unit without it.
fn not_in_cluster(name: &str) -> anyhow::Error {
    anyhow!(
        "the cluster has no credential {name}: create it with \"fleetctl credential set {name}\", \
         or name a file on the machines with \"LoadCredential={name}:PATH\""
    )
}

/// What changes so that the cluster has the credentials of a directory.
#[derive(Debug, Default)]
pub(crate) struct CredentialChanges {
    /// The names of those to set.
    pub(crate) new: Vec<String>,
    /// The names of those to delete, unless units of other sets use them.
    pub(crate) surplus: Vec<String>,
}

impl CredentialChanges {
    pub(crate) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.surplus.is_empty()
    }
}

/// Compares the credentials of a directory with the cluster's, and gives the unit files of the
/// directory the versions of their credentials.
///
/// # Errors
/// If a request fails, another set has a credential, or a unit uses one that neither has.
pub(crate) async fn compare(
    client: &Client,
    directory: &mut UnitDirectory,
    options: PlanOptions<'_>,
) -> anyhow::Result<CredentialChanges> {
    let mut changes = CredentialChanges::default();
    let used = directory.used_credentials();
    if used.is_empty() && directory.credentials.is_empty() && !options.prune {
        return Ok(changes);
    }
    let existing = client
        .credentials()
        .await
        .context("Error retrieving the credentials")?;
    check_sizes(directory, &existing)?;
    let mut versions = BTreeMap::new();
    let mut sets = BTreeMap::new();
    for credential in existing {
        let is_surplus = options.prune
            && credential.set == options.set
            && !directory.credentials.contains_key(&credential.name);
        if is_surplus {
            changes.surplus.push(credential.name.clone());
        }
        versions.insert(credential.name.clone(), credential.version);
        sets.insert(credential.name, credential.set);
    }
    for name in directory.credentials.keys() {
        let present_set = sets.get(name).map_or("", String::as_str);
        let is_foreign = !["", options.set].contains(&present_set);
        if is_foreign && !options.take_over {
            bail!(
                "credential {name} belongs to the set {present_set:?}, not to {set:?}: rename it \
                 in one of the directories, or move it to {set:?} with --take-over",
                set = options.set
            );
        }
    }
    let values = values(directory, directory.credentials.keys());
    let compared = client
        .set_credentials(&values, "", true)
        .await
        .context("Error comparing the credentials")?;
    for ((name, _), compared) in values.iter().zip(compared) {
        let present_set = sets.get(*name).map_or("", String::as_str);
        if compared.changed || present_set != options.set {
            changes.new.push((*name).to_owned());
        }
        versions.insert(
            (*name).to_owned(),
            if compared.version.is_empty() {
                NEW_VERSION.to_owned()
            } else {
                compared.version
            },
        );
    }
    if let Some(missing) = used.into_iter().find(|name| !versions.contains_key(name)) {
        return Err(not_in_cluster(&missing));
    }
    directory.credential_versions = versions;
    Ok(changes)
}

/// Checks that systemd can pass to each unit of the directory and of the cluster what it will use.
fn check_sizes(directory: &UnitDirectory, existing: &[Credential]) -> Result<(), LimitExceeded> {
    let mut sizes: BTreeMap<&str, usize> = existing
        .iter()
        .map(|credential| (credential.name.as_str(), size(credential)))
        .collect();
    for (name, value) in &directory.credentials {
        check_credential(name, value.len())?;
        sizes.insert(name, value.len());
    }
    let mut uses: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for credential in existing {
        for unit in &credential.units {
            let used = uses.entry(unit).or_default();
            used.insert(credential.name.clone());
        }
    }
    for name in directory.units() {
        // `apply` reports files that cannot be merged
        if let Ok(Some(file)) = directory.unit_file(name) {
            let used = used_credentials(&file).into_iter().map(|it| it.name);
            uses.insert(name.as_str(), used.collect());
        }
    }
    for (unit, used) in uses {
        let size = |name: &String| sizes.get(name.as_str()).copied().unwrap_or(0);
        let used = used.iter().map(|name| (name.as_str(), size(name)));
        check_credentials(unit, used)?;
    }
    Ok(())
}

fn size(credential: &Credential) -> usize {
    usize::try_from(credential.size).unwrap_or(usize::MAX)
}

/// The values of these credentials in a directory.
fn values<'a>(
    directory: &'a UnitDirectory,
    names: impl Iterator<Item = &'a String>,
) -> Vec<(&'a str, &'a [u8])> {
    let value = |name: &'a String| {
        let value = directory.credentials.get(name)?;
        Some((name.as_str(), value.as_slice()))
    };
    names.filter_map(value).collect()
}

/// Sets credentials of a directory, and gives its unit files the new versions.
///
/// # Errors
/// If a request fails.
pub(crate) async fn set(
    client: &Client,
    directory: &mut UnitDirectory,
    names: &[String],
    set: &str,
) -> anyhow::Result<()> {
    let values = values(directory, names.iter());
    let changes = client
        .set_credentials(&values, set, false)
        .await
        .context("Unable to set the credentials")?;
    for (name, change) in names.iter().zip(changes) {
        output::print(&format!("Credential {name} set"));
        directory
            .credential_versions
            .insert(name.clone(), change.version);
    }
    Ok(())
}

/// Deletes credentials of a set that its directory does not have any more. Those that are still used
/// stay.
///
/// # Errors
/// If a request fails.
pub(crate) async fn delete_surplus(client: &Client, names: &[String]) -> anyhow::Result<()> {
    for name in names {
        match client.delete_credential(name).await {
            Ok(()) => output::print(&format!("Credential {name} deleted")),
            Err(ClientError::Api { code: 409, message }) => {
                output::eprint(&format!("Credential {name} stays: {message}"));
            }
            Err(error) => return Err(error).context(format!("Unable to delete {name}")),
        }
    }
    Ok(())
}
