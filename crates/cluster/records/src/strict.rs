//! Whether the cluster refuses warnings about lost or exposed data.

use etcd_access::Error;
use etcd_client::Txn;

use crate::Registry;
use crate::records::Strict;

impl Registry {
    /// Whether the cluster is strict. The value of the record does not matter.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn is_strict(&self) -> Result<bool, Error> {
        let key = self.keyspace.key::<Strict>(&());
        let response = self.etcd.get("reading the strictness", key).await?;
        Ok(!response.kvs().is_empty())
    }

    /// Makes the cluster strict, or ends that.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn set_strict(&self, is_strict: bool) -> Result<(), Error> {
        let write = if is_strict {
            self.keyspace.put(&(), &Strict {})
        } else {
            self.keyspace.delete::<Strict>(&())
        };
        let txn = Txn::new().and_then([write]);
        self.etcd.txn("setting the strictness", txn).await.map(drop)
    }
}
