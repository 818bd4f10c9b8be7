//! Metadata that the API sets for machines. It overrides the machines' own.

use std::collections::BTreeMap;

use etcd_access::Error;
use etcd_client::{Txn, TxnOp};
use model::MachineId;

use crate::{MAX_TXN_OPS, Registry, records};

/// Sets or unsets one key of a machine's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataChange {
    /// The machine; it may be lost or unknown.
    pub machine: MachineId,
    /// The metadata key.
    pub key: String,
    /// The value. `None` restores the machine's own value; an empty one hides it.
    pub value: Option<String>,
}

impl Registry {
    /// Changes metadata, up to 128 keys in one transaction. If a key occurs twice, the later change
    /// counts.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. Changes of earlier transactions have been written
    /// then.
    #[boxed::future]
    pub async fn change_metadata(&self, changes: &[MetadataChange]) -> Result<(), Error> {
        let write = |change: &MetadataChange| {
            let id = (change.machine.clone(), change.key.clone());
            let op = match change.value.clone() {
                Some(value) => self.keyspace.put(&id, &records::Metadata { value }),
                None => self.keyspace.delete::<records::Metadata>(&id),
            };
            (id, op)
        };
        let latest: BTreeMap<(MachineId, String), TxnOp> = changes.iter().map(write).collect();
        let writes: Vec<TxnOp> = latest.into_values().collect();
        for batch in writes.chunks(MAX_TXN_OPS) {
            let txn = Txn::new().and_then(batch);
            self.etcd.txn("changing metadata", txn).await?;
        }
        Ok(())
    }
}
