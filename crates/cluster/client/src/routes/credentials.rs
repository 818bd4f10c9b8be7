//! Requests about credentials.

use api_types::v2::{Credential, CredentialChange, NewCredential, PutCredentials};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::limits;

use crate::client::percent_encode;
use crate::{Client, ClientError, Request};

/// Maximum size of the names and values in one request, apart from a single larger value. Base64 adds
/// a third.
const MAX_BATCH_BYTES: usize = 2 << 20;

impl Client {
    /// Lists the credentials, without their values.
    pub fn credentials(&self) -> Request<Vec<Credential>> {
        self.get("/credentials")
    }

    /// Sets the value of a credential. With `dry_run`, only compares the value with the latest one.
    pub fn set_credential(
        &self,
        name: &str,
        value: &[u8],
        dry_run: bool,
    ) -> Request<CredentialChange> {
        self.put(&path(name))
            .flag("dry-run", dry_run)
            .body(value.to_vec())
    }

    /// Sets the values of several credentials, as [`set_credential`](Self::set_credential) does for
    /// one, and their set. Returns the changes in order.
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
            let credentials = batch.iter().map(|(name, value)| NewCredential {
                name: (*name).to_owned(),
                value: STANDARD.encode(value),
            });
            let request: Request<Vec<_>> = self.put("/credentials").json(&PutCredentials {
                credentials: credentials.collect(),
                set: set.to_owned(),
                dry_run,
            });
            match request.slow().await {
                // 1.0.0 takes one at a time
                Err(ClientError::Unsupported(_)) => {
                    for (name, value) in batch {
                        let request = self.set_credential(name, value, dry_run);
                        changes.push(request.query("set", [set]).await?);
                    }
                }
                result => changes.extend(result?),
            }
        }
        Ok(changes)
    }

    /// Deletes a credential that no unit names.
    pub fn delete_credential(&self, name: &str) -> Request<()> {
        self.delete(&path(name))
    }
}

fn path(name: &str) -> String {
    format!("/credentials/{}", percent_encode(name))
}
