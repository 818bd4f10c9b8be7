//! Copies a cluster's records between the embedded store and an etcd.

use etcd_access::{Error, Range};
use etcd_client::{GetOptions, KeyValue, Txn, TxnOp};
use model::limits::batches;

use crate::records::Claim;
use crate::{MAX_TXN_OPS, Registry};

const COPYING: &str = "copying the cluster's records";

/// Maximum size of a transaction, apart from one with a single larger record.
const MAX_TXN_BYTES: usize = 1 << 18;

impl Registry {
    /// Whether the store has no record of a cluster with this prefix.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn is_empty(&self) -> Result<bool, Error> {
        let (all, first) = (self.keyspace.everything(), GetOptions::new().with_limit(1));
        let found = self.etcd.range("reading the store", &all, first).await?;
        Ok(found.kvs().is_empty())
    }

    /// Writes the records of `source`, including its CA, users and credentials, and returns their
    /// number. That takes several transactions, so no cluster may use this store meanwhile.
    ///
    /// Leases and claims are valid only in the store that has granted them, and are left out.
    ///
    /// # Errors
    /// Fails if either store does not answer in time. Some records may have been written.
    #[boxed::future]
    pub async fn copy_from(&self, source: &Registry) -> Result<usize, Error> {
        let (from, to) = (&source.keyspace, &self.keyspace);
        let mut public = source.read_below(from.prefix()).await?;
        let identity_prefix = from.identity_prefix();
        public.retain(|record| {
            !record.key().starts_with(identity_prefix.as_bytes())
                && !from.is_in_range::<Claim>(record.key())
        });
        let (own, other) = (self.credential_records(), source.credential_records());
        let identity = source.read_below(other.prefix()).await?;
        let writes = renamed(&public, from.prefix(), to.prefix());
        let writes = Vec::from_iter(writes.chain(renamed(&identity, other.prefix(), own.prefix())));
        let size = |(key, value): &(Vec<u8>, &[u8])| key.len() + value.len();
        for batch in batches(&writes, MAX_TXN_OPS, MAX_TXN_BYTES, size) {
            let put = |(key, value): &(Vec<u8>, &[u8])| TxnOp::put(key.clone(), *value, None);
            let txn = Txn::new().and_then(Vec::from_iter(batch.iter().map(put)));
            self.etcd.txn(COPYING, txn).await?;
        }
        Ok(writes.len())
    }

    /// Reads the records that have a prefix, and no lease.
    async fn read_below(&self, prefix: &str) -> Result<Vec<KeyValue>, Error> {
        let range = Range::prefix(prefix);
        let mut response = self.etcd.range(COPYING, &range, GetOptions::new()).await?;
        let mut records = response.take_kvs();
        records.retain(|record| record.lease() == 0);
        Ok(records)
    }
}

/// The keys and values of records, with the prefix `to` in place of `from`.
fn renamed<'a>(
    records: &'a [KeyValue],
    from: &'a str,
    to: &'a str,
) -> impl Iterator<Item = (Vec<u8>, &'a [u8])> {
    records.iter().filter_map(|record| {
        let rest = record.key().strip_prefix(from.as_bytes())?;
        Some(([to.as_bytes(), rest].concat(), record.value()))
    })
}
