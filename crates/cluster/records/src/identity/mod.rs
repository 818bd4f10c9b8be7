//! The records of the cluster's identity: its CA, members, users and join tokens. The credentials of
//! units are beside them, because they need the same protection.
//!
//! | key | value | written when |
//! |---|---|---|
//! | `ca` | certificate and private key of the CA | the cluster is created; the CA is replaced |
//! | `replacement` | certificate of the new CA, phase | the CA is replaced |
//! | `member/<machine>` | certificate and address of a machine | it joins, or changes its address or key |
//! | `network` | range of the cluster's network; whether it is active and closed | an admin enables it; a machine finds all paths working, or the record lost |
//! | `network-changed` | the time, which tells a disabled network from a lost one | an admin enables, closes or disables the network |
//! | `user/<name>` | fingerprint of the user's certificate, role, expiry, browsers | an admin adds the user; a browser signs in or out |
//! | `token/<hash>` | when the join token expires | an admin makes a token |
//! | `credential/<name>` | version, time and author of a credential | it is set, or a deployment ends |
//! | `credential-value/<name>/<version>` | an encrypted value | it is set, or a deployment is recorded |
//! | `vault/<name>` | an encrypted value of the front or the alarms | see their crates |
//!
//! A certificate of the CA is accepted only while a record has its fingerprint. Deleting the record
//! revokes it.

mod access_list;
mod ca_replacement;
mod credentials;
mod members;
mod network;
mod tokens;
mod users;
mod values;
mod vault;

use std::fmt;
use std::sync::Arc;

use etcd_access::{Error, Etcd};
use etcd_client::{KeyValue, TxnOp};
use model::MachineId;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use access_list::{AccessList, AccessListWatch};
pub use ca_replacement::NewAuthority;
pub use credentials::{CredentialRecord, CredentialValue, CredentialWrite};
pub use members::{JoinCheck, JoinPermit};
pub use values::{
    AuthorityRecord, CaReplacementRecord, MemberRecord, Renewal, SignIn, SignInKind, UserLimit,
    UserRecord,
};
pub use vault::{VaultEntry, VaultWatch};

use crate::Registry;

/// The prefix of the records in the embedded store. The store hides keys that begin with a zero
/// byte from etcd's API.
pub(crate) const HIDDEN_PREFIX: &str = "\0fleet/";

/// The key of the latest replacement of the CA. It sorts between the members and the users, so that one
/// watch follows all three.
const REPLACEMENT: &str = "replacement";

/// The keys of the network, which the same watch follows.
const NETWORK: &str = "network";
const NETWORK_CHANGED: &str = "network-changed";

/// The records of the cluster's identity. Cheap to clone.
#[derive(Clone)]
pub struct IdentityRecords {
    etcd: Arc<Etcd>,
    prefix: Arc<str>,
    /// The other records of the same store.
    pub registry: Registry,
}

impl fmt::Debug for IdentityRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdentityRecords").finish_non_exhaustive()
    }
}

impl Registry {
    /// Returns the identity records in an external etcd, next to the cluster's other records.
    pub fn identity_records(&self) -> IdentityRecords {
        IdentityRecords {
            etcd: self.etcd.clone(),
            prefix: self.keyspace.identity_prefix().into(),
            registry: self.clone(),
        }
    }

    /// Returns the identity records in the embedded store, which hides them from etcd's API.
    pub fn hidden_identity_records(&self) -> IdentityRecords {
        IdentityRecords {
            etcd: self.etcd.clone(),
            prefix: HIDDEN_PREFIX.into(),
            registry: self.clone(),
        }
    }

    /// Returns the identity records of this kind of store, for the credentials of deployments.
    pub(crate) fn credential_records(&self) -> IdentityRecords {
        if self.is_external() {
            self.identity_records()
        } else {
            self.hidden_identity_records()
        }
    }
}

impl IdentityRecords {
    /// Returns the cluster's CA. `None` if the records belong to no cluster yet.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn authority(&self) -> Result<Option<AuthorityRecord>, Error> {
        self.read("reading the CA", self.authority_key()).await
    }

    /// Returns how the keys of these records begin.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    async fn get(&self, operation: &'static str, key: String) -> Result<Option<KeyValue>, Error> {
        let mut response = self.etcd.get(operation, key).await?;
        Ok(response.take_kvs().pop())
    }

    /// Reads and decodes a record. A malformed one counts as missing.
    async fn read<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        key: String,
    ) -> Result<Option<T>, Error> {
        Ok(self.get(operation, key).await?.as_ref().and_then(decode))
    }

    fn authority_key(&self) -> String {
        format!("{}ca", self.prefix)
    }

    fn replacement_key(&self) -> String {
        format!("{}{REPLACEMENT}", self.prefix)
    }

    fn member_key(&self, id: &MachineId) -> String {
        format!("{}member/{id}", self.prefix)
    }

    fn user_key(&self, name: &str) -> String {
        format!("{}user/{name}", self.prefix)
    }

    fn token_key(&self, secret_hash: &str) -> String {
        format!("{}token/{secret_hash}", self.prefix)
    }
}

/// The operation that writes a record.
fn put<T: Serialize>(key: String, value: &T) -> TxnOp {
    // the values are structs of strings and numbers: encoding them cannot fail
    let value = serde_json::to_vec(value).unwrap_or_default();
    TxnOp::put(key, value, None)
}

/// Decodes a record. Logs a malformed one and returns `None`.
fn decode<T: DeserializeOwned>(record: &KeyValue) -> Option<T> {
    serde_json::from_slice(record.value())
        .inspect_err(|error| {
            let key = String::from_utf8_lossy(record.key());
            tracing::warn!(key = key.trim_start_matches('\0'), %error, "ignoring malformed record");
        })
        .ok()
}
