//! How a machine becomes a member.
//!
//! The registration `machine/<machine>` is attached to the machine's lease. At most one process
//! renews that lease. A machine that finds a registration under its own id compares the boot id in
//! it:
//!
//! - **The same boot**: the process that wrote it has ended, because fleetd holds a local lock
//!   while it runs. The new process continues with its *lease*, and thus with the unit states and
//!   the leadership that are attached to it: the cluster does not notice a restart of fleetd. If
//!   the configured lease time has changed, the registration moves to a new lease, and the old one
//!   is revoked. A machine with claims keeps a longer lease: if it were cut off during the change,
//!   its addresses and fenced units would outlast the shorter one.
//! - **Another boot**: either this machine was rebooted before its lease expired, or another
//!   machine has the same id. A live owner renews its lease every quarter of its time. If less than a
//!   third remains, the owner is down: the registration moves to a new lease, and the old one is
//!   revoked with everything attached to it. If the lease is renewed, or outlives its time, the
//!   owner is alive: joining fails without having written anything. (Two renewals must be seen,
//!   because etcd itself extends leases once when its leader changes.)
//!
//! Registering with another boot id ends the machine's claims, its rights to run fenced units. But
//! the claims may be those of a *twin*: another computer with the same id, such as the original of
//! a cloned machine, whose units may still run. The machine then waits until the claims are gone,
//! or the registration has been absent for as long as they last. For example, the original of
//! m1 is cut off, and its claim says that db.service stops within 30 seconds. The clone lets the
//! registration expire, sees it absent for 30 seconds, and only then registers.
//!
//! A registration that moves to another lease keeps its create-revision, the machine's generation:
//! the schedule stays valid.
//!
//! A machine does not join a live machine with which it has no protocol in common. The registration
//! of a machine that was upgraded while it was off lasts for one more lease. All machines wait for its
//! end, and so join at about the same time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_access::{Error, LeaseInfo, txn_records};
use etcd_client::{Compare, KeyValue, Txn, TxnResponse};
use model::{Machine, MachineId, TooOld};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::membership::WriteSequence;
use crate::{InheritedLease, JoinError, Membership, RecordKind, Registry, compare, records};

const JOINING: &str = "registering the machine";

/// How often a lease is read during its time: often enough to see each renewal.
const READS_PER_LEASE: u32 = 8;

/// Interval at which a machine reads the records while it waits for the claims of its twin.
const TWIN_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a machine reads the records while the registration of another release expires.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(250);

/// The number of machines with which a joining one compares its release. In a larger cluster they are a
/// sample, and the leader gives no units to a machine that it cannot work with.
const COMPARED_RELEASES: usize = 8;

/// The registration that already exists under the machine's id.
struct Owner {
    machine: Machine,
    revision: i64,
    lease: i64,
}

/// A lease that was just granted or renewed.
#[derive(Clone, Copy)]
struct Lease {
    id: i64,
    ttl_seconds: i64,
    requested: Instant,
}

enum OwnerStatus {
    Alive,
    Down,
    /// The registration has changed: it must be read again.
    Changed,
}

impl Registry {
    /// Makes `machine` a member, on a lease of `ttl`. etcd rounds it to whole seconds and may
    /// extend a very short one. The `generation` of `machine` is ignored.
    ///
    /// After a quick reboot this takes up to `ttl`, until it is certain that the registration
    /// belongs to no other machine. On other hardware it takes until the earlier claims have expired.
    ///
    /// # Errors
    /// [`JoinError::Taken`] if another live machine has the same id. [`JoinError::TooOld`] or
    /// [`JoinError::TooNew`] if a live machine runs a release that this one cannot work with.
    #[boxed::future]
    pub async fn join(&self, machine: &Machine, ttl: Duration) -> Result<Membership, JoinError> {
        let ttl_seconds = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX).max(1);
        // for how long consecutive reads have found no registration
        let mut absent_for = Duration::ZERO;
        loop {
            let read_at = Instant::now();
            // read the registration first, because this request notices within the usual timeout
            // that etcd does not answer
            let owner = self.registration_owner(&machine.id).await?;
            let mut registered = self.first_machines(COMPARED_RELEASES).await?;
            registered.extend(owner.as_ref().map(|owner| owner.machine.clone()));
            if let Some(other) = incompatible_machine(machine, &registered) {
                if self.is_alive(&other.id).await? {
                    return Err(refusal(machine, other));
                }
                absent_for = Duration::ZERO;
                sleep(EXPIRY_INTERVAL).await;
                continue;
            }
            let cluster = self.snapshot(&[RecordKind::Claims]).await?;
            let of_twin = cluster
                .claims
                .values()
                .filter(|claim| claim.is_of_twin(machine));
            let twin_stops_after = of_twin.map(|claim| claim.stopped_after).max();
            let no_new_claim = self.no_claim_since(cluster.revision);
            // The machine follows no schedule from before `min_epoch`, which rises when etcd is
            // restored. Read it only now, because the answers above may have revealed a restore.
            let machine = &Machine {
                min_epoch: self.epoch(),
                ..machine.clone()
            };
            // every branch below restarts the count, except the wait for the twin
            let was_absent_for = absent_for;
            absent_for = Duration::ZERO;
            let twin_may_run_units = twin_stops_after.is_some_and(|time| was_absent_for < time);
            // `None` means that this attempt has not joined, and the loop reads everything again
            let joined = match owner {
                None if twin_may_run_units => {
                    if was_absent_for.is_zero() {
                        tracing::warn!(
                            seconds = twin_stops_after.unwrap_or_default().as_secs(),
                            "another computer with this machine's ID may still run fenced units: waiting"
                        );
                    }
                    absent_for = wait_for_twin(was_absent_for, read_at, ttl).await;
                    None
                }
                None => self.register(machine, ttl_seconds, no_new_claim).await?,
                Some(owner) if owner.machine.boot_id == machine.boot_id => {
                    self.adopt_lease(machine, ttl_seconds, &owner).await?
                }
                Some(owner) => match self.observe(&owner).await? {
                    OwnerStatus::Alive => {
                        return Err(JoinError::Taken {
                            record: Box::new(owner.machine),
                        });
                    }
                    // let the twin's registration expire; the wait for its claims begins then
                    OwnerStatus::Down if twin_stops_after.is_some() => {
                        sleep(TWIN_INTERVAL).await;
                        None
                    }
                    OwnerStatus::Down => {
                        self.take_over(machine, ttl_seconds, &owner, Some(no_new_claim))
                            .await?
                    }
                    OwnerStatus::Changed => None,
                },
            };
            if let Some(membership) = joined {
                return Ok(membership);
            }
        }
    }

    /// Renews the lease that an earlier process of this boot has left, and writes nothing. Returns none if
    /// there is no such lease, or the machine was leaving.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn inherit_lease(
        &self,
        id: &MachineId,
        boot_id: &str,
    ) -> Result<Option<InheritedLease>, Error> {
        let response = self.etcd.get(JOINING, self.machine_key(id)).await?;
        let Some(record) = response.kvs().first() else {
            return Ok(None);
        };
        let stored = self.keyspace.decode::<Machine>(record);
        let machine = stored.map(|stored| stored.into_machine(id.clone()));
        let Some(machine) = machine.filter(|own| own.boot_id == boot_id && !own.leaving) else {
            return Ok(None);
        };
        let requested = Instant::now();
        if !self.etcd.renew_lease(record.lease()).await? {
            return Ok(None);
        }
        let lease = Lease {
            id: record.lease(),
            ttl_seconds: self.etcd.lease_info(record.lease()).await?.granted,
            requested,
        };
        Ok((lease.ttl_seconds > 0).then(|| InheritedLease {
            membership: self.new_membership(&machine, lease, record),
        }))
    }

    /// Ends the lease of an earlier boot, which saves [`join`](Self::join) its wait. Call this only if
    /// no other computer can write to the records.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn end_earlier_boot(&self, machine: &Machine) -> Result<(), Error> {
        let owner = self.registration_owner(&machine.id).await?;
        match owner.filter(|owner| owner.machine.boot_id != machine.boot_id && owner.lease != 0) {
            Some(owner) => self.etcd.revoke_lease(owner.lease).await,
            None => Ok(()),
        }
    }

    async fn registration_owner(&self, id: &MachineId) -> Result<Option<Owner>, Error> {
        let response = self.etcd.get(JOINING, self.machine_key(id)).await?;
        Ok(response.kvs().first().map(|record| Owner {
            machine: match self.keyspace.decode::<Machine>(record) {
                Some(stored) => stored.into_machine(id.clone()),
                // a malformed registration counts as one of an unknown boot
                None => Machine::new(id.clone()),
            },
            revision: record.mod_revision(),
            lease: record.lease(),
        }))
    }

    /// Creates the registration. Returns `None` if `guard` fails, if another process was faster,
    /// or after another machine has tried to switch this one off.
    async fn register(
        &self,
        machine: &Machine,
        ttl_seconds: i64,
        guard: Compare,
    ) -> Result<Option<Membership>, Error> {
        let is_absent = self.is_unregistered(&machine.id);
        let membership = self
            .write_on_new_lease(machine, ttl_seconds, vec![is_absent, guard])
            .await?;
        if membership.is_none() {
            self.wait_until_unlocked(&machine.id).await;
        }
        Ok(membership)
    }

    /// Continues with the lease of an earlier process of the same boot.
    async fn adopt_lease(
        &self,
        machine: &Machine,
        ttl_seconds: i64,
        owner: &Owner,
    ) -> Result<Option<Membership>, Error> {
        let info = self.owner_lease_info(owner).await?;
        if info.is_expired() || info.granted < ttl_seconds {
            return self.take_over(machine, ttl_seconds, owner, None).await;
        }
        if info.granted > ttl_seconds {
            let claims = self.snapshot(&[RecordKind::Claims]).await?;
            if !claims.has_claims(&machine.id) {
                let guard = self.no_claim_since(claims.revision);
                return self
                    .take_over(machine, ttl_seconds, owner, Some(guard))
                    .await;
            }
            tracing::warn!(
                seconds = info.granted,
                "addresses or fenced units depend on the longer lease: to apply agent_ttl, drain this \
                 machine and reload fleetd, or reboot it"
            );
        }
        let lease = Lease {
            id: owner.lease,
            ttl_seconds: info.granted,
            requested: Instant::now(),
        };
        if !self.etcd.renew_lease(lease.id).await? {
            return Ok(None);
        }
        let written = self
            .write_registration(machine, lease.id, vec![self.is_unchanged(owner)])
            .await;
        let response = match written {
            // the lease has expired in the meantime
            Err(error) if error.is_lease_not_found() => return Ok(None),
            written => written?,
        };
        let membership = self.membership_if_written(machine, lease, &response);
        Ok(membership.map(|membership| Membership {
            inherited_states: self.units_with_states(&info.keys),
            write_sequence: Arc::new(WriteSequence::after_earlier_process()),
            ..membership
        }))
    }

    /// Moves the registration of an owner that is down to a new lease, and revokes the old one.
    async fn take_over(
        &self,
        machine: &Machine,
        ttl_seconds: i64,
        owner: &Owner,
        guard: Option<Compare>,
    ) -> Result<Option<Membership>, Error> {
        let guards = guard.into_iter().chain([self.is_unchanged(owner)]);
        let membership = self
            .write_on_new_lease(machine, ttl_seconds, guards.collect())
            .await?;
        if membership.is_some() && owner.lease != 0 {
            self.etcd.revoke_lease(owner.lease).await?;
        }
        Ok(membership)
    }

    /// Whether the registration of another machine stays. One without a lease never expires.
    #[boxed::future]
    async fn is_alive(&self, id: &MachineId) -> Result<bool, Error> {
        let Some(owner) = self.registration_owner(id).await? else {
            return Ok(false);
        };
        Ok(owner.lease == 0 || matches!(self.observe(&owner).await?, OwnerStatus::Alive))
    }

    /// Reads the owner's lease repeatedly until it is clear whether the owner renews it.
    async fn observe(&self, owner: &Owner) -> Result<OwnerStatus, Error> {
        let start = Instant::now();
        let (mut previous_remaining, mut renewals) = (i64::MAX, 0);
        loop {
            let info = self.owner_lease_info(owner).await?;
            let current_owner = self.registration_owner(&owner.machine.id).await?;
            if current_owner.is_none_or(|current| current.revision != owner.revision) {
                return Ok(OwnerStatus::Changed);
            }
            if info.is_expiring() {
                return Ok(OwnerStatus::Down);
            }
            renewals += usize::from(info.remaining > previous_remaining);
            previous_remaining = info.remaining;
            let ttl = seconds(info.granted);
            let has_outlived_its_time = start.elapsed() > ttl * 2;
            if renewals >= 2 || has_outlived_its_time {
                return Ok(OwnerStatus::Alive);
            }
            sleep(ttl / READS_PER_LEASE).await;
        }
    }

    /// Reads the owner's lease. A registration without a lease was written by hand and counts as
    /// expired.
    async fn owner_lease_info(&self, owner: &Owner) -> Result<LeaseInfo, Error> {
        match owner.lease {
            0 => Ok(LeaseInfo::expired()),
            lease => self.etcd.lease_with_keys(lease).await,
        }
    }

    async fn write_on_new_lease(
        &self,
        machine: &Machine,
        ttl_seconds: i64,
        guards: Vec<Compare>,
    ) -> Result<Option<Membership>, Error> {
        let requested = Instant::now();
        let (id, ttl_seconds) = self.etcd.grant_lease(ttl_seconds).await?;
        let response = self.write_registration(machine, id, guards).await?;
        let lease = Lease {
            id,
            ttl_seconds,
            requested,
        };
        let membership = self.membership_if_written(machine, lease, &response);
        if membership.is_none() {
            self.etcd.revoke_lease(id).await?;
        }
        Ok(membership)
    }

    /// Writes the registration if all `guards` hold, and no other machine has locked it in order to
    /// switch this one off. Reads the registration in either case.
    async fn write_registration(
        &self,
        machine: &Machine,
        lease: i64,
        guards: Vec<Compare>,
    ) -> Result<TxnResponse, Error> {
        let put = self.keyspace.put_on_lease(&machine.id, machine, lease);
        let read = self.keyspace.get::<Machine>(&machine.id);
        let txn = Txn::new()
            .when([guards, vec![self.is_unlocked(&machine.id)]].concat())
            .and_then([put, read.clone()])
            .or_else([read]);
        self.etcd.txn(JOINING, txn).await
    }

    /// Returns the membership if the registration in the response is the one that was written.
    ///
    /// The comparison may have failed all the same: a repeated request fails when the first one was
    /// executed.
    fn membership_if_written(
        &self,
        machine: &Machine,
        lease: Lease,
        response: &TxnResponse,
    ) -> Option<Membership> {
        let record = txn_records(response).into_iter().next()?;
        let written = records::encode(machine);
        if record.lease() != lease.id || record.value() != written {
            return None;
        }
        Some(self.new_membership(machine, lease, &record))
    }

    fn new_membership(&self, machine: &Machine, lease: Lease, record: &KeyValue) -> Membership {
        let generation = record.create_revision();
        Membership {
            registry: self.clone(),
            machine: Machine {
                generation,
                ..machine.clone()
            },
            lease: lease.id,
            ttl: seconds(lease.ttl_seconds),
            generation,
            revision: record.mod_revision(),
            inherited_states: BTreeSet::new(),
            renewed: Arc::new(watch::Sender::new(lease.requested)),
            write_sequence: Arc::default(),
        }
    }

    fn is_unchanged(&self, owner: &Owner) -> Compare {
        let key = self.machine_key(&owner.machine.id);
        compare::written_at(key, owner.revision)
    }

    pub(crate) fn is_unregistered(&self, id: &MachineId) -> Compare {
        compare::absent(self.machine_key(id))
    }

    pub(crate) fn machine_key(&self, id: &MachineId) -> String {
        self.keyspace.key::<Machine>(id)
    }
}

/// Sleeps until the next read, and returns for how long the registration is then known to be
/// absent. After a long gap since `read_at`, the count begins again: the twin may have registered
/// and lost its lease unnoticed.
async fn wait_for_twin(absent_for: Duration, read_at: Instant, ttl: Duration) -> Duration {
    sleep(TWIN_INTERVAL).await;
    let max_gap = ttl.max(TWIN_INTERVAL * 2);
    if read_at.elapsed() < max_gap {
        absent_for + TWIN_INTERVAL
    } else {
        Duration::ZERO
    }
}

/// Returns a machine that keeps `machine` from joining, because one of the two would misunderstand the
/// other's records.
///
/// An old machine does not count once a machine that excludes it is registered, including this one.
/// Release 1.0.0 joins without a check, and must not keep the members from registering again.
fn incompatible_machine<'a>(machine: &Machine, registered: &'a [Machine]) -> Option<&'a Machine> {
    let is_excluded = |old: &Machine| {
        let mut peers = registered.iter().map(|peer| peer.protocols);
        is_older(old, machine)
            && peers.any(|peer| peer.overlap(machine.protocols) && !peer.overlap(old.protocols))
    };
    registered.iter().find(|other| {
        other.id != machine.id && !other.protocols.overlap(machine.protocols) && !is_excluded(other)
    })
}

fn is_older(machine: &Machine, other: &Machine) -> bool {
    machine.protocols.latest < other.protocols.earliest
}

fn refusal(machine: &Machine, other: &Machine) -> JoinError {
    if is_older(machine, other) {
        return JoinError::TooNew {
            release: machine.version.clone(),
            other: Box::new(other.clone()),
        };
    }
    let name = format_args!("machine {} ({})", other.id.short(), other.address);
    JoinError::TooOld(TooOld::machine(name, &other.version))
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(seconds.unsigned_abs())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// The machine that keeps m1 with the protocols 8 to 9 from joining.
    fn obstacle(registered: &[(&str, (u32, u32))]) -> Option<String> {
        let machine = |&(id, protocols): &(&str, (u32, u32))| Machine {
            protocols: protocols.into(),
            ..Machine::new(MachineId::parse(id).unwrap())
        };
        let registered = Vec::from_iter(registered.iter().map(machine));
        incompatible_machine(&machine(&("m1", (8, 9))), &registered).map(|it| it.id.to_string())
    }

    #[test]
    fn a_machine_joins_the_previous_release_but_no_older_one() {
        assert_eq!(obstacle(&[("m1", (1, 4)), ("m2", (1, 8))]), None);
        let mixed = [("m1", (1, 8)), ("m2", (1, 8)), ("m3", (1, 7))];
        assert_eq!(obstacle(&mixed).unwrap(), "m3");
    }

    #[test]
    fn an_old_machine_keeps_no_member_out_of_an_upgraded_cluster() {
        assert_eq!(obstacle(&[("m1", (8, 9)), ("m3", (1, 1))]), None);
        assert_eq!(obstacle(&[("m2", (8, 9)), ("m3", (1, 1))]), None);
        let later = [("m2", (8, 9)), ("m3", (10, 10))];
        assert_eq!(obstacle(&later).unwrap(), "m3");
    }
}
