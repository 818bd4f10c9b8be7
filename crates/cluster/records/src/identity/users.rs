//! Adds, changes and removes users.

use etcd_access::Error;
use etcd_client::Txn;

use super::{IdentityRecords, UserRecord, decode, put};
use crate::compare;

impl IdentityRecords {
    /// Adds a user, or replaces the certificate and the role of an existing one.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_user(&self, name: &str, user: &UserRecord) -> Result<(), Error> {
        let txn = Txn::new().and_then([put(self.user_key(name), user)]);
        self.etcd.txn("adding a user", txn).await.map(drop)
    }

    /// Changes the record of a user. Returns false, and writes nothing, if there is no such user or
    /// `change` returns false.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn change_user(
        &self,
        name: &str,
        change: impl Fn(&mut UserRecord) -> bool,
    ) -> Result<bool, Error> {
        while let Some(record) = self.get("reading a user", self.user_key(name)).await? {
            let Some(mut user) = decode::<UserRecord>(&record) else {
                break;
            };
            if !change(&mut user) {
                break;
            }
            let txn = Txn::new()
                .when([compare::unchanged(&record)])
                .and_then([put(self.user_key(name), &user)]);
            if self.etcd.txn("changing a user", txn).await?.succeeded() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes a user, which revokes the certificate. Returns false if there is none.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn remove_user(&self, name: &str) -> Result<bool, Error> {
        self.delete("removing a user", self.user_key(name)).await
    }
}
