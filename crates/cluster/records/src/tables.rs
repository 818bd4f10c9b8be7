//! Follows and writes what the leader derives from all records, so that other machines need not read them:
//! the tables of the [front](front_plan::table) and of the [names](model::names::table).
//!
//! A table is valid only while it has its *seal*, an entry on a short lease. The leader renews that
//! lease only while the table is current. The table of a leader that hangs therefore becomes
//! invalid long before another leader is elected.

#![expect(private_bounds, reason = "only this crate defines kinds of records")]

use etcd_access::{Error, Range, RangeUpdate, RangeWatch};
use etcd_client::{Compare, CompareOp, Txn};
use front_plan::table as front;
use model::names::table as names;
use model::routing::{PORT_RESERVATION, ROUTE_LIFETIME};
use model::{MachineId, SharedMap};

use crate::records::{self, Leader, Record};
use crate::{MAX_TXN_OPS, Registry};

/// The length of the seal's lease.
///
/// A *route* sends the requests of a domain to an instance's port. An outdated table confirms
/// routes until its seal ends, and each route then lasts another `ROUTE_LIFETIME`. Both times
/// together must fit into `PORT_RESERVATION`, after which another unit may get the port. The lease
/// gets only half of the difference, because an election in the store renews every lease.
const SEAL_SECONDS: i64 = (PORT_RESERVATION.as_secs() - ROUTE_LIFETIME.as_secs()).cast_signed() / 2;

/// A record of a table.
pub(crate) trait TableEntry: Record<Id = String> + Clone + PartialEq + Send + Sync {
    /// The name of the entry without which the table is invalid.
    const SEAL: &str;
}

impl TableEntry for front::Entry {
    const SEAL: &str = front::SEAL;
}

impl TableEntry for names::Entry {
    const SEAL: &str = names::SEAL;
}

/// A part of a table, as of the last [`changed`](TableWatch::changed).
pub struct TableWatch<E> {
    /// The entries. A malformed one counts as deleted.
    pub entries: SharedMap<String, E>,
    /// The lease of the seal, if there is a seal.
    seal_lease: Option<i64>,
    revision: i64,
    registry: Registry,
    watch: RangeWatch,
}

/// Writes a table while a machine leads.
pub struct TableWriter<E> {
    stored: TableWatch<E>,
    is_leader: Compare,
    /// The lease for the seal, and its length in seconds.
    lease: Option<(i64, i64)>,
    /// The wanted and the stored entries when they last agreed. An entry can differ only if it has
    /// changed in either since then.
    compared: [SharedMap<String, E>; 2],
}

impl Registry {
    /// Watches the entries whose names begin with `prefix`. Waits for them, through any outage.
    #[boxed::future]
    pub async fn watch_table<E: TableEntry>(&self, prefix: &str) -> TableWatch<E> {
        let range = Range::prefix(&self.keyspace.key::<E>(&prefix.to_owned()));
        let mut table = TableWatch {
            entries: SharedMap::default(),
            seal_lease: None,
            revision: 0,
            registry: self.clone(),
            watch: RangeWatch::small(self.etcd.clone(), range),
        };
        table.changed().await;
        table
    }

    /// Reads a table for its writer, through any outage.
    #[boxed::future]
    pub async fn table_writer<E: TableEntry>(&self, machine: MachineId) -> TableWriter<E> {
        let leader = records::encode(&Leader { machine });
        TableWriter {
            stored: self.watch_table("").await,
            is_leader: Compare::value(self.keyspace.key::<Leader>(&()), CompareOp::Equal, leader),
            lease: None,
            compared: Default::default(),
        }
    }

    /// Asks this leader and all later ones to keep the table of the names.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn demand_names_table(&self) -> Result<(), Error> {
        let put = self
            .keyspace
            .put(&names::DEMAND.to_owned(), &names::Entry::Mark);
        let txn = Txn::new().and_then([put]);
        self.etcd.txn("asking for the names", txn).await.map(drop)
    }
}

impl<E: TableEntry> TableWatch<E> {
    /// Waits for changes and applies all that have arrived. Cancel safe.
    pub async fn changed(&mut self) {
        let first = self.watch.next().await;
        self.apply(&first);
        self.catch_up();
    }

    /// Whether a leader keeps the table current.
    pub fn is_sealed(&self) -> bool {
        self.seal_lease.is_some()
    }

    /// Whether changes arrive at once.
    pub fn is_connected(&self) -> bool {
        self.watch.is_connected()
    }

    fn catch_up(&mut self) {
        while let Some(update) = self.watch.try_next() {
            self.apply(&update);
        }
    }

    fn apply(&mut self, update: &RangeUpdate) {
        if update.is_complete {
            (self.entries, self.seal_lease) = Default::default();
        }
        self.revision = update.revision;
        let keyspace = &self.registry.keyspace;
        for change in &update.changes {
            let Some(name) = keyspace.id::<E>(change.record.key()) else {
                continue;
            };
            let stored = change.written().and_then(|record| keyspace.decode(record));
            if name == E::SEAL {
                self.seal_lease =
                    Some(change.record.lease()).filter(|lease| stored.is_some() && *lease != 0);
            }
            self.entries.set(name, stored.map(|stored| stored.value));
        }
    }
}

impl<E: TableEntry> TableWriter<E> {
    /// Writes what differs from `table`, and renews the seal. Writes nothing if another machine leads.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. A part may have been written.
    #[boxed::future]
    pub async fn write(&mut self, table: &SharedMap<String, E>) -> Result<(), Error> {
        let Registry { etcd, keyspace, .. } = self.stored.registry.clone();
        self.stored.catch_up();
        let writes = self.differences(table);
        if writes.is_empty() {
            self.compared = [table.clone(), self.stored.entries.clone()];
        } else if !self.commit(&writes).await? {
            return Ok(());
        }
        let Some(seal) = table.get(E::SEAL) else {
            return Ok(());
        };
        let (lease, seconds) = match self.lease {
            Some((lease, seconds)) if etcd.renew_lease(lease).await? => (lease, seconds),
            _ => etcd.grant_lease(SEAL_SECONDS).await?,
        };
        self.lease = Some((lease, seconds));
        let is_sealed =
            self.stored.entries.get(E::SEAL) == Some(seal) && self.stored.seal_lease == Some(lease);
        // write no seal if etcd has granted a longer lease than requested, as it does with a long
        // election timeout
        if !is_sealed && seconds <= SEAL_SECONDS {
            self.commit(&[keyspace.put_on_lease(&E::SEAL.to_owned(), seal, lease)])
                .await?;
        }
        Ok(())
    }

    /// Returns the writes that make the stored table equal to `table`, apart from its seal.
    fn differences(&self, table: &SharedMap<String, E>) -> Vec<etcd_client::TxnOp> {
        let (stored, keyspace) = (&self.stored.entries, &self.stored.registry.keyspace);
        let mut names = table.changed_keys(&self.compared[0]);
        names.extend(stored.changed_keys(&self.compared[1]));
        names.retain(|name| table.get(*name) != stored.get(*name));
        // write the new entries before deleting the former ones
        let changed = names.iter().filter(|name| **name != E::SEAL);
        let puts = changed.filter_map(|name| Some(keyspace.put(*name, table.get(*name)?)));
        let mut writes = Vec::from_iter(puts);
        let mut obsolete =
            Vec::from_iter(names.into_iter().filter(|name| !table.contains_key(*name)));
        // delete an obsolete seal first, so that a partly deleted table is never taken as valid
        obsolete.sort_by_key(|name| *name != E::SEAL);
        writes.extend(obsolete.into_iter().map(|name| keyspace.delete::<E>(name)));
        writes
    }

    /// Executes the writes, and waits until the watch shows them. Returns false if another machine
    /// leads.
    async fn commit(&mut self, writes: &[etcd_client::TxnOp]) -> Result<bool, Error> {
        let mut revision = 0;
        for batch in writes.chunks(MAX_TXN_OPS) {
            let txn = Txn::new().when([self.is_leader.clone()]).and_then(batch);
            let response = self
                .stored
                .registry
                .etcd
                .txn("writing a table", txn)
                .await?;
            if !response.succeeded() {
                return Ok(false);
            }
            revision = response.header().map_or(0, |header| header.revision());
        }
        while self.stored.revision < revision {
            self.stored.changed().await;
        }
        Ok(true)
    }
}
