//! The servers of machines, and the list of the [superseded](model::superseded) ones.

use std::collections::BTreeMap;

use etcd_access::Error;
use etcd_client::Txn;
use model::superseded::{Absence, Boot, SUPPORTED, Servers};

use crate::tables::TableEntry;
use crate::{Leadership, Membership};

impl TableEntry for Absence {
    const SEAL: &str = SUPPORTED;
}

impl Membership {
    pub(crate) fn boot(&self) -> Boot {
        (self.machine.id.clone(), self.machine.boot_id.clone())
    }

    /// Records the servers of this boot. Writes nothing if the membership has ended.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_servers(&self, servers: &Servers) -> Result<(), Error> {
        let put = self.registry.keyspace.put(&self.boot(), servers);
        let txn = Txn::new().when([self.is_registered()]).and_then([put]);
        let written = self.registry.etcd.txn("recording servers", txn).await;
        written.map(drop)
    }
}

impl Leadership {
    /// Writes entries, and deletes those that are `None` and the servers of `obsolete`. Returns the
    /// revision of the last write.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_superseded(
        &self,
        entries: &BTreeMap<String, Option<Absence>>,
        obsolete: &[Boot],
    ) -> Result<i64, Error> {
        let keyspace = &self.registry.keyspace;
        // servers without their entry would count as newly absent
        let deletions = obsolete.iter().map(|boot| keyspace.delete::<Servers>(boot));
        let changes = entries.iter().map(|(name, entry)| match entry {
            Some(entry) => keyspace.put(name, entry),
            None => keyspace.delete::<Absence>(name),
        });
        let writes = Vec::from_iter(deletions.chain(changes));
        self.write_lists("listing superseded units", &writes).await
    }
}
