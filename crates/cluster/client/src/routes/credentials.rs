//! Requests about credentials.

use api_types::v2::{Credential, CredentialChange};

use crate::client::percent_encode;
use crate::{Client, Request};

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

    /// Deletes a credential that no unit names.
    pub fn delete_credential(&self, name: &str) -> Request<()> {
        self.delete(&path(name))
    }
}

fn path(name: &str) -> String {
    format!("/credentials/{}", percent_encode(name))
}
