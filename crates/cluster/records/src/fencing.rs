//! Switching lost machines off: the lock that permits it, and the release of their claims.
//!
//! A machine is *lost* when its lease has expired. Its *claims* are the records that keep other
//! machines from running its fenced units and taking its floating addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_access::{Error, LeaseExpired, RangeWatch};
use etcd_client::{Compare, Txn, TxnOp};
use model::event::{Event, EventKind};
use model::{Cluster, Machine, MachineId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::records::{Claim, Fencing, Lost};
use crate::{EventBatch, MAX_TXN_OPS, Membership, RecordKind, Registry, compare};

const FENCING: &str = "fencing a machine";

/// The exclusive right to switch a lost machine off. That machine cannot register meanwhile.
///
/// The lock has a lease of its own, so that it expires if the holder's fleetd crashes. The lease of
/// the holder's machine would outlive such a crash.
#[derive(Debug)]
pub struct FenceLock {
    registry: Registry,
    lease: i64,
    ttl: Duration,
    renewed: watch::Sender<Instant>,
}

impl FenceLock {
    /// Renews the lock. Returns when its lease is gone, or after 3/4 of the lease's time without a
    /// renewal. The last quarter lets the caller stop before the lock can expire.
    pub async fn hold(&self) {
        let deadline = || *self.renewed.borrow() + self.ttl * 3 / 4;
        let overdue = async {
            while Instant::now() < deadline() {
                sleep_until(deadline()).await;
            }
        };
        tokio::select! {
            () = overdue => {}
            LeaseExpired = self.registry.etcd.keep_alive(self.lease, self.ttl, &self.renewed) => {}
        }
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. The lock expires by itself then.
    pub async fn release(self) -> Result<(), Error> {
        self.registry.etcd.revoke_lease(self.lease).await
    }
}

/// Tells when a machine may have been lost.
pub struct LossWatch(RangeWatch);

impl LossWatch {
    /// Waits for the first list of the lost machines, and then for each change of it. Cancel safe.
    pub async fn changed(&mut self) {
        self.0.next().await;
        while self.0.try_next().is_some() {}
    }
}

impl Membership {
    /// Takes the lock for a lost machine. Returns `None` if that machine is registered, this one is
    /// not, or another one has the lock.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time, as in a minority of the voters.
    #[boxed::future]
    pub async fn lock_for_fencing(&self, lost: &MachineId) -> Result<Option<FenceLock>, Error> {
        let (registry, requested) = (&self.registry, Instant::now());
        let (lease, _) = registry
            .etcd
            .grant_lease(self.ttl.as_secs().cast_signed())
            .await?;
        let lock = FenceLock {
            registry: registry.clone(),
            lease,
            ttl: self.ttl,
            renewed: watch::Sender::new(requested),
        };
        let by = self.machine.id.clone();
        let txn = Txn::new()
            .when([
                self.is_registered(),
                registry.is_unregistered(lost),
                registry.is_unlocked(lost),
            ])
            .and_then([registry.keyspace.put_on_lease(lost, &Fencing { by }, lease)]);
        if registry.etcd.txn(FENCING, txn).await?.succeeded() {
            return Ok(Some(lock));
        }
        lock.release().await.map(|()| None)
    }

    /// Records that this machine could not switch a lost one off.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn report_fence_failure(&self, lost: &MachineId, reason: &str) -> Result<(), Error> {
        let event = Event::new(EventKind::FenceFailed).on_machine(lost);
        let batch = self.event_batch(vec![event.with_reason(reason)]);
        let txn = Txn::new().and_then(Vec::from_iter(batch.map(|batch| batch.put(&self.registry))));
        self.registry.etcd.txn(FENCING, txn).await.map(drop)
    }
}

impl Registry {
    /// Watches the records of lost machines.
    pub fn watch_losses(&self) -> LossWatch {
        LossWatch(RangeWatch::small(
            self.etcd.clone(),
            self.keyspace.range::<Lost>(),
        ))
    }

    /// Whether a machine that is not registered has a claim. Reads only the machines that have one.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn has_lost_claims(&self) -> Result<bool, Error> {
        let claims = self.snapshot(&[RecordKind::Claims]).await?.claims;
        let holders = BTreeSet::from_iter(claims.values().map(|claim| &claim.machine));
        let keys = Vec::from_iter(holders.iter().map(|id| self.key_range::<Machine>(id)));
        let (revision, found) = self.read_ranges(FENCING, 0, &keys).await?;
        Ok(self.to_cluster(revision, &found).machines.len() < holders.len())
    }

    /// Deletes the claims that a machine has in `cluster`, because it is off. A claim that was
    /// written since stays. Returns false if the machine is registered.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn release_claims_of(
        &self,
        machine: &MachineId,
        cluster: &Cluster,
        reason: &str,
    ) -> Result<bool, Error> {
        let event = Event::new(EventKind::MachineFenced).on_machine(machine);
        let batch = EventBatch::new(self, machine, vec![event.with_reason(reason)]);
        let mut writes = Vec::from_iter(batch.map(|batch| batch.put(self)));
        for (unit, claim) in cluster
            .claims
            .iter()
            .filter(|(_, claim)| claim.machine == *machine)
        {
            let key = self.keyspace.key::<Claim>(unit);
            let delete = Txn::new()
                .when([compare::written_at(key, claim.revision)])
                .and_then([self.keyspace.delete::<Claim>(unit)]);
            writes.push(TxnOp::txn(delete));
        }
        // fill each transaction only half, because the operations of nested transactions also count
        // toward `MAX_TXN_OPS`
        for writes in writes.chunks(MAX_TXN_OPS / 2) {
            let txn = Txn::new()
                .when([self.is_unregistered(machine)])
                .and_then(writes);
            if !self.etcd.txn(FENCING, txn).await?.succeeded() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Waits until no machine has the [`FenceLock`] for `machine`.
    #[boxed::future]
    pub async fn wait_until_unlocked(&self, machine: &MachineId) {
        self.wait_while(self.keyspace.key::<Fencing>(machine), |_| true)
            .await;
    }

    pub(crate) fn is_unlocked(&self, machine: &MachineId) -> Compare {
        compare::absent(self.keyspace.key::<Fencing>(machine))
    }
}
