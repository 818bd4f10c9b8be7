//! The versions of credentials in local unit files; see [`model::credentials`].

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow};
use api_types::v2::Credential;
use client::{Client, ClientError};
use model::credentials::{UsedCredential, used_credentials, with_credential_versions};
use model::limits::check_credentials;
use unit_directory::{missing_credential, returning_credentials};
use unitfile::UnitFile;

use crate::output;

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
                return Err(anyhow!(missing_credential(&name)));
            };
            let size = usize::try_from(credential.size).unwrap_or(usize::MAX);
            sizes.push((credential.name.as_str(), size));
            versions.insert(name, credential.version.clone());
        }
        check_credentials("the unit", sizes.into_iter())?;
        Ok(with_credential_versions(&file, &versions))
    }
}

/// Gives the earlier files of units the present values of their credentials, if these are to be kept.
/// Otherwise warns of the values that return.
pub(crate) async fn for_undo(
    client: &Client,
    mut files: Vec<(String, UnitFile)>,
    keep_present: bool,
) -> anyhow::Result<Vec<(String, UnitFile)>> {
    let mut versions = CredentialVersions::new(client);
    if keep_present {
        for (_, file) in &mut files {
            *file = versions.add_to(file.clone()).await?;
        }
        return Ok(files);
    }
    let used = Vec::from_iter(files.iter().flat_map(|(_, file)| used_credentials(file)));
    if used.is_empty() {
        return Ok(files);
    }
    let latest = client.credentials().await;
    let latest = latest.context("error retrieving the credentials")?;
    let returning = latest.iter().filter(|latest| {
        let named = used.iter().filter(|it| it.name == latest.name);
        named
            .flat_map(|it| &it.version)
            .any(|it| *it != latest.version)
    });
    let returning = BTreeSet::from_iter(returning.map(|it| it.name.as_str()));
    if let Some(warning) = returning_credentials(returning) {
        output::eprint(&warning);
    }
    Ok(files)
}
