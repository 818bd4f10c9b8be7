//! Requests about credentials.

use api_types::v2::{Credential, CredentialChange, NewCredential, PutCredentials};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use model::limits;

use crate::client::percent_encode;
use crate::response::decode;
use crate::{Client, ClientError};

/// Maximum size of the names and values in one request, apart from a single larger value. Base64 adds
/// a third.
const MAX_BATCH_BYTES: usize = 2 << 20;

impl Client {
    /// Lists the credentials, without their values.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn credentials(&self) -> Result<Vec<Credential>, ClientError> {
        self.get("/fleet/v2/credentials").await
    }

    /// Sets the value of a credential, and the set that it belongs to unless that is empty. With
    /// `dry_run`, only compares the value with the latest one.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn set_credential(
        &self,
        name: &str,
        value: Vec<u8>,
        set: &str,
        dry_run: bool,
    ) -> Result<CredentialChange, ClientError> {
        let query = match (dry_run, set) {
            (true, _) => "?dry-run=1".to_owned(),
            (false, "") => String::new(),
            (false, set) => format!("?set={}", percent_encode(set)),
        };
        let path = format!("{}{query}", path(name));
        decode(&path, &self.send(Method::PUT, &path, Some(value)).await?)
    }

    /// Sets the values of several credentials, as [`set_credential`](Self::set_credential) does for
    /// one. Returns the changes in order.
    ///
    /// # Errors
    /// If a request fails. Values of earlier requests are set then.
    pub async fn set_credentials(
        &self,
        values: &[(&str, &[u8])],
        set: &str,
        dry_run: bool,
    ) -> Result<Vec<CredentialChange>, ClientError> {
        let mut changes = Vec::with_capacity(values.len());
        let size = |(name, value): &(&str, &[u8])| name.len() + value.len();
        for batch in limits::batches(values, usize::MAX, MAX_BATCH_BYTES, size) {
            match self.set_batch(batch, set, dry_run).await {
                // an earlier version of fleetd takes one at a time
                Err(ClientError::Api { code: 405, .. }) => {
                    for (name, value) in batch {
                        let change = self.set_credential(name, value.to_vec(), set, dry_run);
                        changes.push(change.await?);
                    }
                }
                result => changes.extend(result?),
            }
        }
        Ok(changes)
    }

    async fn set_batch(
        &self,
        values: &[(&str, &[u8])],
        set: &str,
        dry_run: bool,
    ) -> Result<Vec<CredentialChange>, ClientError> {
        let credentials = values.iter().map(|(name, value)| NewCredential {
            name: (*name).to_owned(),
            value: STANDARD.encode(value),
        });
        let request = PutCredentials {
            credentials: credentials.collect(),
            set: set.to_owned(),
            dry_run,
        };
        self.exchange(Method::PUT, "/fleet/v2/credentials", &request)
            .await
    }

    /// Deletes a credential.
    ///
    /// # Errors
    /// If the request fails, or a unit names the credential.
    pub async fn delete_credential(&self, name: &str) -> Result<(), ClientError> {
        self.send(Method::DELETE, &path(name), None).await.map(drop)
    }
}

fn path(name: &str) -> String {
    format!("/fleet/v2/credentials/{}", percent_encode(name))
}
