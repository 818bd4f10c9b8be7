//! Machines that were refused because another one has the same machine-id. The records make them
//! visible on other machines.

use std::time::Duration;

use etcd_access::Error;
use etcd_client::{GetOptions, Txn};
use model::Machine;

use crate::Registry;
use crate::records::Duplicate;

impl Registry {
    /// Reports that `machine` was refused. The report expires after `ttl` unless it is repeated.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn report_duplicate(&self, machine: &Machine, ttl: Duration) -> Result<(), Error> {
        let seconds = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX);
        let (lease, _) = self.etcd.grant_lease(seconds).await?;
        let duplicate = Duplicate(machine.clone());
        let put = self.keyspace.put_on_lease(&machine.id, &duplicate, lease);
        let txn = Txn::new().and_then([put]);
        let operation = "reporting a duplicate machine-id";
        self.etcd.txn(operation, txn).await.map(drop)
    }

    /// Returns the machines that are currently refused.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn duplicates(&self) -> Result<Vec<Machine>, Error> {
        let range = self.keyspace.range::<Duplicate>();
        let operation = "reading duplicate machine-ids";
        let response = self
            .etcd
            .range(operation, &range, GetOptions::new())
            .await?;
        let machines = response.kvs().iter().filter_map(|record| {
            let id = self.keyspace.id::<Duplicate>(record.key())?;
            let stored = self.keyspace.decode::<Duplicate>(record)?;
            Some(Machine {
                id,
                generation: stored.create_revision,
                ..stored.value.0
            })
        });
        Ok(machines.collect())
    }
}
