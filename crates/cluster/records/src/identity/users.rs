//! Adds and removes users.

use etcd_access::Error;
use etcd_client::Txn;

use super::{IdentityRecords, UserRecord, put};

impl IdentityRecords {
    /// Adds a user, or replaces the certificate and the role of an existing one.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn put_user(&self, name: &str, user: &UserRecord) -> Result<(), Error> {
        let txn = Txn::new().and_then([put(self.user_key(name), user)]);
        self.etcd.txn("adding a user", txn).await.map(drop)
    }

    /// Removes a user, which revokes the certificate. Returns false if there is none.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn remove_user(&self, name: &str) -> Result<bool, Error> {
        self.delete("removing a user", self.user_key(name)).await
    }
}
