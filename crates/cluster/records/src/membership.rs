//! A machine's membership: how it is kept, verified and ended. [`join`](crate::Registry::join)
//! begins it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::{Duration, SystemTime};

use etcd_access::{Error, LeaseExpired};
use etcd_client::{Compare, CompareOp, KeyValue, Txn};
use model::event::{Event, EventKind};
use model::superseded::Servers;
use model::{LostMachine, Machine};
use os::time::unix_millis;
use tokio::sync::watch;
use tokio::time::Instant;
use unitfile::UnitName;

use crate::{Registry, records};

/// The right to write in the name of a machine, for as long as the machine's lease lives.
#[derive(Debug, Clone)]
pub struct Membership {
    pub(crate) registry: Registry,
    /// The registration as it was written.
    pub machine: Machine,
    /// The lease that the machine's records are attached to.
    pub lease: i64,
    /// How long the lease lives without renewal, as etcd granted it.
    pub ttl: Duration,
    /// Create-revision of the registration. The leader records it with the machine's schedule.
    pub generation: i64,
    /// The revision at which the registration was written.
    pub revision: i64,
    /// Units whose states an earlier process of this boot published. These records still exist.
    pub inherited_states: BTreeSet<UnitName>,
    /// See [`Membership::renewals`].
    pub(crate) renewed: Arc<watch::Sender<Instant>>,
    pub(crate) write_sequence: Arc<WriteSequence>,
}

impl Membership {
    /// Renews the lease every quarter of its time, through any outage, until etcd answers that it
    /// does not exist. Dropping the future only ends the renewals.
    #[boxed::future]
    pub async fn keep_alive(&self) -> LeaseExpired {
        let etcd = &self.registry.etcd;
        etcd.keep_alive(self.lease, self.ttl, &self.renewed).await
    }

    /// Waits until the registration is deleted or overwritten without this machine's lease, for
    /// instance by hand, or until the lease service has noted in it that fleetd stands still. The
    /// machine must join again then, although its lease is alive.
    #[boxed::future]
    pub async fn registration_overwritten(&self) {
        let key = self.registry.machine_key(&self.machine.id);
        let is_intact = |record: &KeyValue| {
            let machine = self.registry.keyspace.decode::<Machine>(record);
            record.lease() == self.lease && machine.is_none_or(|it| !it.value.restarting)
        };
        self.registry.wait_while(key, is_intact).await;
    }

    /// Returns when the last successful renewal was requested. etcd ends the lease no earlier than
    /// [`ttl`](Membership::ttl) after that.
    pub fn renewals(&self) -> watch::Receiver<Instant> {
        self.renewed.subscribe()
    }

    /// Returns for how long after a renewal no other machine with the same id can take the
    /// registration over. A takeover is possible after 2/3 of the lease's time. This returns only
    /// 3/5, to allow for clocks that run at different speeds: 3.6 s instead of 4 s of a 6 s lease.
    pub fn exclusive_for(&self) -> Duration {
        self.ttl * 3 / 5
    }

    /// Whether the last renewal is so old that the lease may have ended, or another machine may
    /// have the registration.
    pub fn is_overdue(&self) -> bool {
        self.renewed.borrow().elapsed() >= self.exclusive_for()
    }

    /// Continues the [renewals](Membership::renewals) of an earlier membership, so that its
    /// receivers stay valid. Does nothing if the lease is another one.
    pub fn adopt_renewals(&mut self, earlier: &Membership) {
        if earlier.lease == self.lease {
            let renewed = *self.renewed.borrow();
            earlier
                .renewed
                .send_modify(|time| *time = renewed.max(*time));
            self.renewed = Arc::clone(&earlier.renewed);
        }
    }

    /// Whether this machine ignores the schedule because the records were restored. That lasts
    /// until the leader begins a new *epoch* of the schedule.
    pub fn is_awaiting_epoch(&self) -> bool {
        self.registry.required_epoch.is_awaited()
    }

    /// Ends the membership. The registration, the unit states and the leadership are deleted at one
    /// revision, and no leader mistakes the machine for a failed one.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. The lease expires by itself then.
    #[boxed::future]
    pub async fn leave(&self) -> Result<(), Error> {
        let etcd = &self.registry.etcd;
        etcd.txn("leaving the cluster", self.leave_txn()).await?;
        etcd.revoke_lease(self.lease).await
    }

    /// Records that the machine leaves, unless a leader has noticed that already. A `lost` record
    /// that is older than the membership is about an earlier absence.
    fn leave_txn(&self) -> Txn {
        let (id, keyspace) = (&self.machine.id, &self.registry.keyspace);
        let lost = LostMachine {
            since: Duration::from_millis(unix_millis(SystemTime::now())),
            announced: true,
            ..LostMachine::default()
        };
        let machine = Machine {
            leaving: true,
            ..self.machine.clone()
        };
        let event =
            Event::new(EventKind::MachineLeaving).with_reason("it has handed its units over");
        let event_batch = self.event_batch(vec![event]);
        // the units have stopped, and have closed their connections
        let servers = keyspace.delete::<Servers>(&self.boot());
        let mut writes = vec![
            servers.clone(),
            keyspace.put(id, &lost),
            keyspace.put_on_lease(id, &machine, self.lease),
        ];
        writes.extend(event_batch.map(|batch| batch.put(&self.registry)));
        let is_unnoticed = Compare::mod_revision(
            keyspace.key::<records::Lost>(id),
            CompareOp::Less,
            self.generation,
        );
        Txn::new()
            .when([self.is_registered(), is_unnoticed])
            .and_then(writes)
            .or_else([servers])
    }

    /// Returns the comparison that guards everything this machine writes: its registration is on
    /// its lease.
    pub(crate) fn is_registered(&self) -> Compare {
        let key = self.registry.machine_key(&self.machine.id);
        Compare::lease(key, CompareOp::Equal, self.lease)
    }
}

/// What this machine knows about its [`records::Sequence`]. Each write of unit states compares the
/// revision of that record. The machine rewrites the record after an *indeterminate* request, one
/// without an answer, so that the request fails if it arrives late.
#[derive(Debug, Default)]
pub(crate) struct WriteSequence {
    /// Mod-revision of the record; 0 if it does not exist.
    pub(crate) revision: AtomicI64,
    /// Number of indeterminate requests when the record was written. If there are more now, it must
    /// be written again.
    pub(crate) indeterminate_requests: AtomicU64,
}

impl WriteSequence {
    /// Returns a state that makes the machine rewrite the record before its first unit states,
    /// because a request of the earlier process may still arrive. `u64::MAX` differs from any real
    /// count.
    pub(crate) fn after_earlier_process() -> Self {
        WriteSequence {
            revision: AtomicI64::new(0),
            indeterminate_requests: AtomicU64::new(u64::MAX),
        }
    }
}
