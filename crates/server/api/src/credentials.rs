//! The cluster's credentials: encrypted in the records, readable for the agents.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::{CredentialResult, CredentialSource, RestoreResult};
use api_types::v2::{BackupTarget, CredentialChange};
use futures_util::future::BoxFuture;
use identity::{CredentialCipher, credential_label, new_credential_version};
use model::credentials::UsedCredential;
use model::volume::{BACKUP_KEY, BACKUP_TARGET};
use records::{CredentialRecord, CredentialValue, CredentialWrite, IdentityRecords};

/// The author of the values that no user has set.
const FLEETD: &str = "fleetd";

/// The cluster's credentials.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// The records in which they are.
    pub records: IdentityRecords,
}

/// Why a credential cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialError {
    /// The records do not answer.
    #[error(transparent)]
    Records(#[from] records::Error),
    /// The value cannot be encrypted or decrypted.
    #[error(transparent)]
    Cipher(#[from] identity::Error),
    /// The cluster is being created.
    #[error("the cluster's store has no CA yet")]
    NoAuthority,
}

/// New values for credentials.
pub(crate) struct NewValues<'a> {
    /// The names and the values.
    pub(crate) values: &'a [(String, Vec<u8>)],
    /// The set that the credentials are to belong to; `None` if they keep their sets.
    pub(crate) set: Option<&'a str>,
    pub(crate) author: &'a str,
    /// The time since the Unix epoch.
    pub(crate) now: Duration,
}

impl Credentials {
    /// Returns for each value whether it differs from the latest one, and its version if it is
    /// stored.
    ///
    /// A value that was stored before gets its old version back. So units that a rollback has
    /// returned to that value need no restart.
    pub(crate) async fn compare(
        &self,
        values: &[(String, Vec<u8>)],
    ) -> Result<Vec<CredentialChange>, CredentialError> {
        let (latest, cipher) = (self.latest(values).await?, self.cipher().await?);
        self.compare_with(&cipher, values, &latest).await
    }

    /// Returns the records of these credentials, and perhaps of others.
    async fn latest(
        &self,
        values: &[(String, Vec<u8>)],
    ) -> Result<BTreeMap<String, CredentialRecord>, CredentialError> {
        if let [(name, _)] = values {
            let record = self.records.credential(name).await?;
            return Ok(record
                .map(|record| (name.clone(), record))
                .into_iter()
                .collect());
        }
        Ok(self.records.credentials().await?.into_iter().collect())
    }

    async fn compare_with(
        &self,
        cipher: &CredentialCipher,
        values: &[(String, Vec<u8>)],
        latest: &BTreeMap<String, CredentialRecord>,
    ) -> Result<Vec<CredentialChange>, CredentialError> {
        let known: Vec<(&str, &CredentialRecord)> = values
            .iter()
            .filter_map(|(name, _)| Some((name.as_str(), latest.get(name)?)))
            .collect();
        // one item per entry of `known`, so the loop takes one only for a name that has a record
        let mut latest_values = self.records.latest_values(&known).await?.into_iter();
        let mut changes = Vec::with_capacity(values.len());
        let mut stored_versions = None;
        for (name, value) in values {
            if let Some(record) = latest.get(name)
                && let Some(stored) = latest_values.next().flatten()
                && cipher.decrypt(&credential_label(name, &record.version), &stored)? == *value
            {
                let (changed, version) = (false, record.version.clone());
                changes.push(CredentialChange {
                    changed,
                    version,
                    warnings: Vec::new(),
                });
                continue;
            }
            // the value is not the latest one; look for it among all stored versions
            if stored_versions.is_none() {
                stored_versions = Some(self.stored_versions().await?);
            }
            let versions = stored_versions.as_ref().and_then(|stored| stored.get(name));
            let versions = versions.map_or(&[][..], Vec::as_slice);
            let version = self.version_of(cipher, name, value, versions).await?;
            let changed = true;
            changes.push(CredentialChange {
                changed,
                version,
                warnings: Vec::new(),
            });
        }
        Ok(changes)
    }

    /// Returns the versions whose values exist, by name. A deployment stores a value before it
    /// becomes the latest one, and keeps it after the credential was pruned.
    pub(crate) async fn stored_versions(
        &self,
    ) -> Result<BTreeMap<String, Vec<String>>, CredentialError> {
        let mut versions: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, version) in self.records.all_credential_versions().await? {
            versions.entry(name).or_default().push(version);
        }
        Ok(versions)
    }

    /// Returns the one of `versions` that has this value. Empty if there is none.
    async fn version_of(
        &self,
        cipher: &CredentialCipher,
        name: &str,
        value: &[u8],
        versions: &[String],
    ) -> Result<String, CredentialError> {
        for version in versions {
            if self.value(cipher, name, version).await?.as_deref() == Some(value) {
                return Ok(version.clone());
            }
        }
        Ok(String::new())
    }

    /// Returns the version of each value by name, and the encrypted values that are not the latest
    /// ones. A value that is not stored gets a new version. Nothing is written.
    pub(crate) async fn prepare(
        &self,
        values: &[(String, Vec<u8>)],
    ) -> Result<(BTreeMap<String, String>, Vec<CredentialValue>), CredentialError> {
        let (latest, cipher) = (self.latest(values).await?, self.cipher().await?);
        let changes = self.compare_with(&cipher, values, &latest).await?;
        let (mut versions, mut encrypted) = (BTreeMap::new(), Vec::new());
        for ((name, value), change) in values.iter().zip(changes) {
            let version = if change.version.is_empty() {
                new_credential_version()?
            } else {
                change.version
            };
            if change.changed {
                encrypted.push(CredentialValue {
                    name: name.clone(),
                    value: cipher.encrypt(&credential_label(name, &version), value)?,
                    version: version.clone(),
                });
            }
            versions.insert(name.clone(), version);
        }
        Ok((versions, encrypted))
    }

    /// Stores the values that are not the latest ones already.
    pub(crate) async fn set(
        &self,
        new: NewValues<'_>,
    ) -> Result<Vec<CredentialChange>, CredentialError> {
        let (latest, cipher) = (self.latest(new.values).await?, self.cipher().await?);
        let mut changes = self.compare_with(&cipher, new.values, &latest).await?;
        let mut writes = Vec::new();
        for ((name, value), change) in new.values.iter().zip(&mut changes) {
            let present_set = latest.get(name).map_or("", |latest| &latest.set);
            let set = new.set.unwrap_or(present_set);
            if !change.changed && set == present_set {
                continue;
            }
            if change.version.is_empty() {
                change.version = new_credential_version()?;
            }
            writes.push(CredentialWrite {
                name: name.clone(),
                value: cipher.encrypt(&credential_label(name, &change.version), value)?,
                record: CredentialRecord {
                    version: change.version.clone(),
                    time: new.now.as_secs(),
                    author: new.author.to_owned(),
                    size: value.len() as u64,
                    set: set.to_owned(),
                    overridden: new.set.is_none() && !set.is_empty(),
                    unknown_fields: latest
                        .get(name)
                        .map(|latest| latest.unknown_fields.clone())
                        .unwrap_or_default(),
                },
            });
        }
        self.records.put_credentials(&writes).await?;
        Ok(changes)
    }

    /// Returns the value of a version. `None` if it does not exist.
    pub(crate) async fn value(
        &self,
        cipher: &CredentialCipher,
        name: &str,
        version: &str,
    ) -> Result<Option<Vec<u8>>, CredentialError> {
        let Some(encrypted) = self.records.credential_value(name, version).await? else {
            return Ok(None);
        };
        Ok(Some(
            cipher.decrypt(&credential_label(name, version), &encrypted)?,
        ))
    }

    pub(crate) async fn read_used(
        &self,
        credential: &UsedCredential,
    ) -> Result<Option<Vec<u8>>, CredentialError> {
        let name = &credential.name;
        let version = match &credential.version {
            Some(version) => version.clone(),
            None => match self.records.credential(name).await? {
                Some(latest) => latest.version,
                None => return Ok(None),
            },
        };
        self.value(&self.cipher().await?, name, &version).await
    }

    /// Stores a value that a machine has, if the records lack it.
    async fn restore_used(
        &self,
        credential: &UsedCredential,
        value: &[u8],
    ) -> Result<(), CredentialError> {
        let (name, cipher) = (credential.name.clone(), self.cipher().await?);
        let version = match &credential.version {
            Some(version) => version.clone(),
            None if self.records.credential(&name).await?.is_some() => return Ok(()),
            None => new_credential_version()?,
        };
        let write = CredentialWrite {
            value: cipher.encrypt(&credential_label(&name, &version), value)?,
            record: CredentialRecord {
                version,
                time: crate::clock::unix_time().as_secs(),
                author: FLEETD.to_owned(),
                size: value.len() as u64,
                overridden: false,
                set: String::new(),
                unknown_fields: model::UnknownFields::default(),
            },
            name,
        };
        Ok(self.records.restore_credential(&write).await?)
    }

    /// Whether `BACKUP_KEY` and `BACKUP_TARGET` hold Flotilla's settings for backups. Until
    /// Flotilla has stored one of them, users may have credentials with these names, as before
    /// 1.3.0.
    pub(crate) async fn has_backup_settings(&self) -> Result<bool, CredentialError> {
        let key = self.records.credential(BACKUP_KEY).await?;
        let target = UsedCredential {
            name: BACKUP_TARGET.to_owned(),
            version: None,
        };
        let target = self.read_used(&target).await?.unwrap_or_default();
        Ok(key.is_some_and(|key| key.author == FLEETD)
            || serde_json::from_slice::<BackupTarget>(&target).is_ok())
    }

    pub(crate) async fn cipher(&self) -> Result<CredentialCipher, CredentialError> {
        let authority = self
            .records
            .authority()
            .await?
            .ok_or(CredentialError::NoAuthority)?;
        Ok(CredentialCipher::new(
            &authority.key,
            &authority.retired_credential_keys,
        )?)
    }
}

impl CredentialSource for Credentials {
    fn restore<'a>(
        &'a self,
        credential: &'a UsedCredential,
        value: &'a [u8],
    ) -> BoxFuture<'a, RestoreResult> {
        Box::pin(async move { Ok(self.restore_used(credential, value).await?) })
    }

    fn read<'a>(&'a self, credential: &'a UsedCredential) -> BoxFuture<'a, CredentialResult> {
        Box::pin(async move { Ok(self.read_used(credential).await?) })
    }
}
