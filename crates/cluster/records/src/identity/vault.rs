//! The records of the vault. Their values are encrypted before they get here.

use etcd_access::{Error, Range, RangeWatch};
use etcd_client::{GetOptions, KeyValue, Txn, TxnOp};

use super::IdentityRecords;
use crate::compare;

/// A record of the vault.
#[derive(Clone)]
pub struct VaultEntry {
    /// The key below `vault/`.
    pub name: String,
    /// The revision of its last write.
    pub revision: i64,
    /// The value; none if the record was deleted.
    pub value: Option<Vec<u8>>,
}

/// A watch of the entries whose names have one prefix.
pub struct VaultWatch {
    records: IdentityRecords,
    watch: RangeWatch,
}

impl IdentityRecords {
    /// Returns the entries whose names begin with `prefix`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn vault_entries(&self, prefix: &str) -> Result<Vec<VaultEntry>, Error> {
        let range = Range::prefix(&self.vault_key(prefix));
        let response = self
            .etcd
            .range("reading the vault", &range, GetOptions::new())
            .await?;
        Ok(response
            .kvs()
            .iter()
            .map(|record| self.vault_entry(record, false))
            .collect())
    }

    /// Writes or deletes an entry. Returns false if it has another revision by now; 0 is that of a missing one.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_vault_entry(&self, entry: VaultEntry) -> Result<bool, Error> {
        let key = self.vault_key(&entry.name);
        let txn = Txn::new()
            .when([compare::written_at(key.clone(), entry.revision)])
            .and_then([match entry.value {
                Some(value) => TxnOp::put(key, value, None),
                None => TxnOp::delete(key, None),
            }]);
        Ok(self
            .etcd
            .txn("writing to the vault", txn)
            .await?
            .succeeded())
    }

    /// Watches the entries whose names begin with `prefix`.
    pub fn watch_vault(&self, prefix: &str) -> VaultWatch {
        let watch = RangeWatch::small(self.etcd.clone(), Range::prefix(&self.vault_key(prefix)));
        VaultWatch {
            records: self.clone(),
            watch,
        }
    }

    fn vault_entry(&self, record: &KeyValue, is_deleted: bool) -> VaultEntry {
        VaultEntry {
            name: String::from_utf8_lossy(&record.key()[self.vault_key("").len()..]).into_owned(),
            revision: record.mod_revision(),
            value: (!is_deleted).then(|| record.value().to_vec()),
        }
    }

    fn vault_key(&self, name: &str) -> String {
        format!("{}vault/{name}", self.prefix)
    }
}

impl VaultWatch {
    /// Waits for changes, through any outage. Also returns whether they replace all earlier entries.
    pub async fn next(&mut self) -> (Vec<VaultEntry>, bool) {
        let update = self.watch.next().await;
        let entries = update
            .changes
            .iter()
            .map(|change| self.records.vault_entry(&change.record, change.deleted));
        (entries.collect(), update.is_complete)
    }
}
