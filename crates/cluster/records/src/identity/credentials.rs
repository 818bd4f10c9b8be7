//! Credentials: values that units read at their start. They are encrypted before they get here.
//!
//! Each version has its value in `credential-value/<name>/<version>`, and the record
//! `credential/<name>` names the latest version. A deployment writes its values first and changes
//! the records later. A *set* is the units and credentials that `fleetctl apply` manages from one
//! directory.

use std::collections::BTreeMap;

use etcd_access::{Error, MAX_ADVANCE, Range};
use etcd_client::{Compare, DeleteOptions, GetOptions, KeyValue, Txn, TxnOp, TxnOpResponse};
use model::UnknownFields;
use model::deployment::{CredentialAction, DeployedCredential, Deployment, WithdrawnValue};
use model::limits::batches;
use serde::{Deserialize, Serialize};

use super::{IdentityRecords, decode, put};
use crate::{MAX_TXN_OPS, compare};

/// What is known about a credential without its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CredentialRecord {
    /// The version of the latest value.
    pub version: String,
    /// When it was set, in seconds since the Unix epoch.
    pub time: u64,
    /// Who set it.
    pub author: String,
    /// The size of the value in bytes.
    pub size: u64,
    /// The set whose directory has the credential; empty if none has.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub set: String,
    /// Whether `fleetctl credential set` has replaced the value from the directory of its set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overridden: bool,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// A new version of a credential.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialWrite {
    /// The name of the credential.
    pub name: String,
    /// What is known without the value.
    pub record: CredentialRecord,
    /// The encrypted value.
    pub value: Vec<u8>,
}

/// The value of a version that is not the latest one yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialValue {
    /// The name of the credential.
    pub name: String,
    /// The version.
    pub version: String,
    /// The encrypted value.
    pub value: Vec<u8>,
}

/// Maximum size of the values in a transaction, apart from a single larger one. etcd refuses requests
/// of more than 1.5 MiB.
const MAX_TXN_BYTES: usize = 1 << 18;

/// Maximum size of the values that are read at once, apart from a single larger one.
const MAX_READ_BYTES: usize = 8 << 20;

impl IdentityRecords {
    /// Returns all credentials by name.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn credentials(&self) -> Result<Vec<(String, CredentialRecord)>, Error> {
        let prefix = self.credential_key("");
        let records = self.list_below(&prefix, GetOptions::new()).await?;
        let credentials = records
            .into_iter()
            .filter_map(|(name, record)| Some((name, decode(&record)?)));
        Ok(credentials.collect())
    }

    /// Returns a credential. `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn credential(&self, name: &str) -> Result<Option<CredentialRecord>, Error> {
        self.read("reading a credential", self.credential_key(name))
            .await
    }

    /// Returns the encrypted value of a version. `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn credential_value(
        &self,
        name: &str,
        version: &str,
    ) -> Result<Option<Vec<u8>>, Error> {
        let key = self.credential_value_key(name, version);
        let record = self.get("reading a credential", key).await?;
        Ok(record.map(|record| record.value().to_vec()))
    }

    /// Returns the encrypted latest values of credentials, in order. `None` where there is none.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn latest_values(
        &self,
        credentials: &[(&str, &CredentialRecord)],
    ) -> Result<Vec<Option<Vec<u8>>>, Error> {
        let mut values = Vec::with_capacity(credentials.len());
        let size = |(_, record): &(&str, &CredentialRecord)| {
            usize::try_from(record.size).unwrap_or(usize::MAX)
        };
        for batch in batches(credentials, MAX_TXN_OPS, MAX_READ_BYTES, size) {
            let read = |(name, record): &(&str, &CredentialRecord)| {
                TxnOp::get(self.credential_value_key(name, &record.version), None)
            };
            let txn = Txn::new().and_then(batch.iter().map(read).collect::<Vec<_>>());
            let response = self.etcd.read_txn("reading credentials", txn).await?;
            values.extend(response.op_responses().into_iter().map(|read| match read {
                TxnOpResponse::Get(mut found) => {
                    let record = found.take_kvs().pop();
                    record.map(|record| record.value().to_vec())
                }
                _ => None,
            }));
        }
        Ok(values)
    }

    /// Writes new versions, whose values are encrypted. Earlier versions are kept.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. Some credentials may have been written.
    #[boxed::future]
    pub async fn put_credentials(&self, writes: &[CredentialWrite]) -> Result<(), Error> {
        let size = |write: &CredentialWrite| write.value.len();
        // each credential takes two operations of the transaction
        for batch in batches(writes, MAX_TXN_OPS / 2, MAX_TXN_BYTES, size) {
            let puts = batch.iter().flat_map(|write| {
                let value_key = self.credential_value_key(&write.name, &write.record.version);
                [
                    put(self.credential_key(&write.name), &write.record),
                    TxnOp::put(value_key, write.value.clone(), None),
                ]
            });
            let txn = Txn::new().and_then(puts.collect::<Vec<_>>());
            self.etcd.txn("writing credentials", txn).await?;
        }
        Ok(())
    }

    /// Writes the value and the record of a version, each only if it is missing. Machines call this
    /// with the values of their units after the records were lost or restored.
    ///
    /// An existing record is replaced in one case: it comes from a backup that lacks this value. If
    /// the backup has version A and units already use B, then B becomes the latest version. The
    /// next deployment would otherwise return the units to A.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn restore_credential(&self, write: &CredentialWrite) -> Result<(), Error> {
        const RESTORING: &str = "restoring a credential";
        let value_key = self.credential_value_key(&write.name, &write.record.version);
        let key = self.credential_key(&write.name);
        let value = TxnOp::put(value_key.clone(), write.value.clone(), None);
        let found = self.etcd.get(RESTORING, key.clone()).await?;
        let revision = found.header().map_or(0, |header| header.revision());
        // a record that is this far behind comes from a backup, because a restore skips more than
        // `MAX_ADVANCE` revisions
        if let Some(stored) = found.kvs().first()
            && revision - stored.mod_revision() > MAX_ADVANCE
            && let Some(restored) = decode::<CredentialRecord>(stored)
        {
            let latest = CredentialRecord {
                set: restored.set,
                overridden: restored.overridden,
                unknown_fields: restored.unknown_fields,
                ..write.record.clone()
            };
            let txn = Txn::new()
                .when([
                    compare::absent(value_key.clone()),
                    compare::unchanged(stored),
                ])
                .and_then([value.clone(), put(key.clone(), &latest)]);
            self.etcd.txn(RESTORING, txn).await?;
        }
        // write value and record together: a value without a record counts as unused, and may be
        // deleted at any moment
        let both = Txn::new()
            .when([
                compare::absent(value_key.clone()),
                compare::absent(key.clone()),
            ])
            .and_then([value.clone(), put(key.clone(), &write.record)]);
        self.etcd.txn(RESTORING, both).await?;
        // if only one of the two existed, add the other
        for (key, put) in [(value_key, value), (key.clone(), put(key, &write.record))] {
            let txn = Txn::new().when([compare::absent(key)]).and_then([put]);
            self.etcd.txn(RESTORING, txn).await?;
        }
        Ok(())
    }

    /// Replaces the encrypted value of a version with what `change` makes of it, unless that is `None`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn update_credential_value(
        &self,
        name: &str,
        version: &str,
        change: impl Fn(&[u8]) -> Option<Vec<u8>>,
    ) -> Result<(), Error> {
        let key = self.credential_value_key(name, version);
        while let Some(record) = self.get("reading a credential", key.clone()).await?
            && let Some(changed) = change(record.value())
        {
            let txn = Txn::new()
                .when([compare::unchanged(&record)])
                .and_then([TxnOp::put(key.clone(), changed, None)]);
            if self.etcd.txn("writing credentials", txn).await?.succeeded() {
                break;
            }
        }
        Ok(())
    }

    /// Writes values without making them the latest ones.
    pub(crate) async fn put_values(&self, values: &[CredentialValue]) -> Result<(), Error> {
        for batch in batches(values, MAX_TXN_OPS, MAX_TXN_BYTES, |credential| {
            credential.value.len()
        }) {
            let puts = batch.iter().map(|credential| {
                let key = self.credential_value_key(&credential.name, &credential.version);
                TxnOp::put(key, credential.value.clone(), None)
            });
            let txn = Txn::new().and_then(puts.collect::<Vec<_>>());
            self.etcd.txn("writing credentials", txn).await?;
        }
        Ok(())
    }

    /// Returns the operations that set or delete credentials for a deployment. The values
    /// of a deleted one stay for as long as a deployment is kept that has them.
    pub(crate) async fn deployment_writes(
        &self,
        set: &str,
        deployment: &Deployment,
        credentials: &[DeployedCredential],
    ) -> Result<Vec<TxnOp>, Error> {
        if credentials.is_empty() {
            return Ok(Vec::new());
        }
        let mut latest: BTreeMap<_, _> = self.credentials().await?.into_iter().collect();
        let write = |credential: &DeployedCredential| {
            let key = self.credential_key(&credential.name);
            let latest = latest.remove(&credential.name);
            match credential.action {
                CredentialAction::Unchanged => None,
                CredentialAction::Delete => {
                    let is_own = latest.is_some_and(|latest| latest.set == set);
                    is_own.then(|| TxnOp::delete(key, None))
                }
                CredentialAction::Set => {
                    let record = CredentialRecord {
                        version: credential.version.clone(),
                        time: deployment.time,
                        author: deployment.author.to_string(),
                        size: credential.size,
                        set: set.to_owned(),
                        overridden: false,
                        unknown_fields: latest
                            .map(|record| record.unknown_fields)
                            .unwrap_or_default(),
                    };
                    Some(put(key, &record))
                }
            }
        };
        Ok(credentials.iter().filter_map(write).collect())
    }

    /// Prepares the rollback of a credential from `value.version` to `value.previous`. Returns the
    /// comparison that its record is unchanged, and the write. `None` if `value.version` is no
    /// longer the latest version, or if one of the two values is missing.
    pub(crate) async fn withdrawal(
        &self,
        value: &WithdrawnValue,
    ) -> Result<Option<(Compare, TxnOp)>, Error> {
        let (name, key) = (&value.name, self.credential_key(&value.name));
        let stored = self.get("reading a credential", key.clone()).await?;
        let withdrawn = self.credential_value(name, &value.version).await?;
        let previous = self.credential_value(name, &value.previous).await?;
        let write = || {
            let latest: CredentialRecord = decode(stored.as_ref()?)?;
            // derive the plain size of the previous value without decrypting it: the encryption
            // adds the same number of bytes to each value
            let overhead = (withdrawn?.len() as u64).saturating_sub(latest.size);
            let record = CredentialRecord {
                version: value.previous.clone(),
                size: (previous?.len() as u64).saturating_sub(overhead),
                ..latest.clone()
            };
            let write = (compare::unchanged(stored.as_ref()?), put(key, &record));
            (latest.version == value.version).then_some(write)
        };
        Ok(write())
    }

    /// Returns the versions of all credentials whose values exist, by name.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn all_credential_versions(&self) -> Result<Vec<(String, String)>, Error> {
        let prefix = format!("{}credential-value/", self.prefix);
        let options = GetOptions::new().with_keys_only();
        let records = self.list_below(&prefix, options).await?;
        let versions = records.iter().filter_map(|(key, _)| {
            let (name, version) = key.split_once('/')?;
            Some((name.to_owned(), version.to_owned()))
        });
        Ok(versions.collect())
    }

    /// Returns the versions of a credential whose values exist.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn credential_versions(&self, name: &str) -> Result<Vec<String>, Error> {
        let prefix = self.credential_value_key(name, "");
        let options = GetOptions::new().with_keys_only();
        let records = self.list_below(&prefix, options).await?;
        Ok(records.into_iter().map(|(version, _)| version).collect())
    }

    /// Deletes the value of a version.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn delete_credential_version(&self, name: &str, version: &str) -> Result<(), Error> {
        let key = self.credential_value_key(name, version);
        self.delete("deleting a credential", key).await.map(drop)
    }

    /// Deletes a credential with all its versions, including those that only deployments keep. Returns
    /// false if there are none.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn delete_credential(&self, name: &str) -> Result<bool, Error> {
        let values = DeleteOptions::new().with_prefix();
        self.delete_any(vec![
            TxnOp::delete(self.credential_key(name), None),
            TxnOp::delete(self.credential_value_key(name, ""), Some(values)),
        ])
        .await
    }

    /// Deletes the keys that an application has written with its login. They begin with `prefix`.
    /// Returns false if there are none.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn delete_login_keys(&self, prefix: String) -> Result<bool, Error> {
        let keys = DeleteOptions::new().with_prefix();
        self.delete_any(vec![TxnOp::delete(prefix, Some(keys))])
            .await
    }

    /// Returns whether one of the deletions has found a key.
    async fn delete_any(&self, deletions: Vec<TxnOp>) -> Result<bool, Error> {
        let txn = Txn::new().and_then(deletions);
        let response = self.etcd.txn("deleting a credential", txn).await?;
        let has_deleted = |response: &_| matches!(response, TxnOpResponse::Delete(deletion) if deletion.deleted() > 0);
        Ok(response.op_responses().iter().any(has_deleted))
    }

    /// Reads the records whose keys begin with `prefix`, each with the rest of its key.
    async fn list_below(
        &self,
        prefix: &str,
        options: GetOptions,
    ) -> Result<Vec<(String, KeyValue)>, Error> {
        let (operation, range) = ("reading credentials", Range::prefix(prefix));
        let mut response = self.etcd.range(operation, &range, options).await?;
        let records = response.take_kvs().into_iter().filter_map(|record| {
            let rest = record.key_str().ok()?.strip_prefix(prefix)?.to_owned();
            Some((rest, record))
        });
        Ok(records.collect())
    }

    fn credential_key(&self, name: &str) -> String {
        format!("{}credential/{name}", self.prefix)
    }

    fn credential_value_key(&self, name: &str, version: &str) -> String {
        format!("{}credential-value/{name}/{version}", self.prefix)
    }
}
