//! Leader election: the leader is the machine whose lease the record `leader` is attached to.

use etcd_access::{Error, txn_records};
use etcd_client::{Compare, CompareOp, KeyValue, Txn};
use model::MachineId;
use model::event::{Event, EventKind};

use crate::records::{self, Commit, Epoch, Leader};
use crate::{MemberError, Membership, Registry, compare};

const CAMPAIGNING: &str = "campaigning";

/// An election that this machine has won. Every write to the schedule compares it.
#[derive(Debug)]
pub struct Leadership {
    pub(crate) registry: Registry,
    pub(crate) machine: MachineId,
    /// Create-revision of the record `leader`, which is different in each election.
    pub revision: i64,
    /// Mod-revision of the record `commit`, as this leader has read or written it; 0 if it does not
    /// exist.
    pub(crate) last_commit: i64,
    /// The epoch of the schedule: a number that rises after the records were lost or restored.
    pub epoch: u64,
}

/// A watch of the record `leader`.
pub struct LeaderWatch {
    registry: Registry,
    watch: etcd_access::RangeWatch,
}

impl LeaderWatch {
    /// Begins to watch. The first [`changed`](Self::changed) returns the present leader.
    pub fn new(registry: &Registry) -> Self {
        LeaderWatch {
            watch: etcd_access::RangeWatch::small(
                registry.etcd.clone(),
                registry.key_range::<Leader>(&()),
            ),
            registry: registry.clone(),
        }
    }

    /// Waits for a change, through any outage. Returns the leader, if there is one. Cancel safe.
    pub async fn changed(&mut self) -> Option<MachineId> {
        loop {
            let update = self.watch.next().await;
            if update.is_complete || !update.changes.is_empty() {
                let record = update.changes.last()?.written()?;
                return Some(
                    self.registry
                        .keyspace
                        .decode::<Leader>(record)?
                        .value
                        .machine,
                );
            }
        }
    }
}

impl Membership {
    /// Tries to become the leader. Returns `None` if another machine leads. A process that has
    /// adopted its predecessor's lease continues its leadership.
    ///
    /// # Errors
    /// [`MemberError::NotMember`] if the registration is not on this machine's lease any more.
    #[boxed::future]
    pub async fn campaign(&self) -> Result<Option<Leadership>, MemberError> {
        let registry = &self.registry;
        let response = match registry.etcd.txn(CAMPAIGNING, self.campaign_txn()).await {
            Err(error) if error.is_lease_not_found() => return Err(self.not_member()),
            response => response?,
        };
        let found = txn_records(&response);
        let find = |key: String| found.iter().find(|record| record.key() == key.as_bytes());
        let is_on_our_lease = |record: &KeyValue| record.lease() == self.lease;

        let registration = find(registry.machine_key(&self.machine.id));
        if !registration.is_some_and(is_on_our_lease) {
            return Err(self.not_member());
        }
        let Some(leader) = find(registry.keyspace.key::<Leader>(&())) else {
            return Ok(None);
        };
        let names_this_machine = |leader: &KeyValue| {
            let leader = registry.keyspace.decode::<Leader>(leader);
            leader.is_some_and(|leader| leader.value.machine == self.machine.id)
        };
        let is_overwritten = is_on_our_lease(leader) && !names_this_machine(leader);
        if leader.lease() == 0 || is_overwritten {
            registry.delete_stale_leader(leader).await?;
            return Ok(None);
        }
        if !is_on_our_lease(leader) {
            return Ok(None);
        }
        let epoch = find(registry.keyspace.key::<Epoch>(&()))
            // A malformed record counts as epoch 0. That corrects itself: the leader begins a new
            // epoch if a machine requires a later one.
            .and_then(|record| registry.keyspace.decode::<Epoch>(record));
        Ok(Some(Leadership {
            registry: registry.clone(),
            machine: self.machine.id.clone(),
            revision: leader.create_revision(),
            last_commit: find(registry.keyspace.key::<Commit>(&()))
                .map_or(0, KeyValue::mod_revision),
            epoch: epoch.map_or(0, |stored| stored.value.number),
        }))
    }

    /// Waits until this machine may campaign: no machine leads, or the record `leader` is on no
    /// lease or on this machine's own one, as after a restore of etcd. Waits through any outage.
    #[boxed::future]
    pub async fn leadership_vacant(&self) {
        let key = self.registry.keyspace.key::<Leader>(&());
        let is_of_another = |record: &KeyValue| record.lease() != 0 && record.lease() != self.lease;
        self.registry.wait_while(key, is_of_another).await;
    }

    /// Ends a leadership that is on this machine's lease, if there is one.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn resign(&self) -> Result<(), Error> {
        let keyspace = &self.registry.keyspace;
        let txn = Txn::new()
            .when([Compare::lease(
                keyspace.key::<Leader>(&()),
                CompareOp::Equal,
                self.lease,
            )])
            .and_then([keyspace.delete::<Leader>(&())]);
        self.registry.etcd.txn("resigning", txn).await.map(drop)
    }

    fn campaign_txn(&self) -> Txn {
        let keyspace = &self.registry.keyspace;
        let is_vacant = compare::absent(keyspace.key::<Leader>(&()));
        let event = Event::new(EventKind::LeaderElected).on_machine(&self.machine.id);
        let event_batch = self.event_batch(vec![event]);
        let reads = [
            keyspace.get::<Leader>(&()),
            keyspace.get::<Commit>(&()),
            keyspace.get::<Epoch>(&()),
            keyspace.get::<records::Machine>(&self.machine.id),
        ];
        let machine = self.machine.id.clone();
        let mut operations = vec![keyspace.put_on_lease(&(), &Leader { machine }, self.lease)];
        operations.extend(event_batch.map(|batch| batch.put(&self.registry)));
        operations.extend(reads.clone());
        Txn::new()
            .when([is_vacant, self.is_registered()])
            .and_then(operations)
            .or_else(reads)
    }
}

impl Registry {
    /// Deletes a record `leader` that no election has written: it has no lease, or does not name
    /// the machine that owns its lease. It would otherwise block all elections.
    async fn delete_stale_leader(&self, stale: &KeyValue) -> Result<(), Error> {
        tracing::warn!(
            value = %String::from_utf8_lossy(stale.value()),
            "deleting stale leader record"
        );
        let txn = Txn::new()
            .when([compare::unchanged(stale)])
            .and_then([self.keyspace.delete::<Leader>(&())]);
        self.etcd.txn(CAMPAIGNING, txn).await.map(drop)
    }
}

impl Leadership {
    /// Ends the leadership, so that another machine can take it over at once.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. The leadership ends with the machine's lease then.
    pub async fn resign(self) -> Result<(), Error> {
        let txn = Txn::new()
            .when([self.is_leader()])
            .and_then([self.registry.keyspace.delete::<Leader>(&())]);
        self.registry.etcd.txn("resigning", txn).await.map(drop)
    }

    /// Returns the comparison that guards everything a leader writes: its election is the latest
    /// one.
    pub(crate) fn is_leader(&self) -> Compare {
        let key = self.registry.keyspace.key::<Leader>(&());
        Compare::create_revision(key, CompareOp::Equal, self.revision)
    }
}
