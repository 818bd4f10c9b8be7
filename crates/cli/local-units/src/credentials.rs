//! The versions of credentials in local unit files; see [`model::credentials`].

use std::collections::BTreeMap;

use anyhow::{Context, anyhow};
use api_types::v2::Credential;
use client::{Client, ClientError};
use model::credentials::{UsedCredential, used_credentials, with_credential_versions};
use model::limits::check_credentials;
use unit_directory::missing_credential;
use unitfile::UnitFile;

/// The versions of the cluster's credentials. They are requested when a unit file names one.
pub struct CredentialVersions<'a> {
    client: &'a Client,
    /// The credentials, once they were requested.
    credentials: Option<Vec<Credential>>,
}

impl<'a> CredentialVersions<'a> {
    /// Requests nothing yet.
    pub fn new(client: &'a Client) -> Self {
        CredentialVersions {
            client,
            credentials: None,
        }
    }

    /// Returns the file with the latest versions of its credentials.
    pub async fn add_to(&mut self, file: UnitFile) -> anyhow::Result<UnitFile> {
        let used = used_credentials(&file);
        if used.is_empty() {
            return Ok(file);
        }
        if self.credentials.is_none() {
            self.credentials = match self.client.credentials().await {
                Ok(credentials) => Some(credentials),
                // fleet 1.0 leaves credentials to its machines
                Err(ClientError::Unsupported(_)) => return Ok(file),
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
