//! Makes and withdraws join tokens.

use std::time::Duration;

use etcd_access::{Error, Range};
use etcd_client::{DeleteOptions, GetOptions, Txn, TxnOp};

use super::values::TokenRecord;
use super::{IdentityRecords, decode, put};
use crate::compare;

/// Maximum number of expired tokens that are deleted when a new one is made.
const MAX_DELETED: usize = 100;

impl IdentityRecords {
    /// Adds a join token, and deletes expired ones. `now` and `expires` are times since the Unix
    /// epoch.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn add_token(
        &self,
        secret_hash: &str,
        now: Duration,
        expires: Duration,
    ) -> Result<(), Error> {
        let token = TokenRecord {
            expires: expires.as_secs(),
        };
        let txn = Txn::new().and_then([put(self.token_key(secret_hash), &token)]);
        self.etcd.txn("adding a join token", txn).await?;
        self.delete_expired_tokens(now).await
    }

    /// Withdraws all join tokens.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn withdraw_tokens(&self) -> Result<(), Error> {
        let txn = Txn::new().and_then([self.delete_tokens()]);
        self.etcd
            .txn("withdrawing join tokens", txn)
            .await
            .map(drop)
    }

    /// The operation that deletes all join tokens.
    pub(super) fn delete_tokens(&self) -> TxnOp {
        TxnOp::delete(self.token_key(""), Some(DeleteOptions::new().with_prefix()))
    }

    async fn delete_expired_tokens(&self, now: Duration) -> Result<(), Error> {
        let tokens = Range::prefix(&self.token_key(""));
        let records = self
            .etcd
            .range("reading join tokens", &tokens, GetOptions::new())
            .await?
            .take_kvs();
        let has_expired = |record: &&etcd_client::KeyValue| {
            decode::<TokenRecord>(record).is_none_or(|token| token.expires <= now.as_secs())
        };
        for record in records.iter().filter(has_expired).take(MAX_DELETED) {
            let txn = Txn::new()
                .when([compare::unchanged(record)])
                .and_then([TxnOp::delete(record.key(), None)]);
            self.etcd.txn("deleting an expired join token", txn).await?;
        }
        Ok(())
    }
}
