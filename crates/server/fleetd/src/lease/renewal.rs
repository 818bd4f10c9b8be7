//! Renews the lease of an earlier fleetd, and extends the grants that it has left.
//!
//! A claim is the record that gives one machine a fenced unit or an address. A grant is the local
//! permission to use it until a deadline, which each renewal of the lease postpones.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use address::AddressFiles;
use fence_guard::{GuardFiles, Resource};
use model::address::address_service;
use model::{Machine, MachineId};
use os::time::boot_time;
use records::{InheritedLease, LeaseExpired, Membership, Registry};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// What a machine may use only while its lease lasts.
#[derive(Clone)]
pub struct Grants {
    /// The fenced units and the replicated volumes.
    pub guard: GuardFiles,
    /// The addresses of units.
    pub addresses: AddressFiles,
    /// The clock of the guard; see [`systemd::Systemd::uptime`].
    pub uptime: Arc<dyn Fn() -> Duration + Send + Sync>,
}

impl Grants {
    /// Extends the grants whose claims the machine has. It grants nothing, and revives nothing that has
    /// ended: only an agent can tell whether that is safe.
    pub(super) fn extend(&self, end: Instant, has_claim: impl Fn(&UnitName) -> bool) {
        // read the clocks before the remaining time, so that a delay can only shorten it
        let (uptime, boot_time) = ((self.uptime)(), boot_time());
        let left = end.saturating_duration_since(Instant::now());
        let is_claimed = |resource: &Resource| match resource {
            Resource::Unit(name) => has_claim(name),
            Resource::Volume(_) => true,
        };
        // the guard has one deadline for all its resources, so one lost claim lets them all expire
        if self.guard.resources().iter().all(is_claimed) {
            log_failure(self.guard.extend_lease(uptime + left, uptime));
        }
        for ip in self.addresses.granted() {
            if address_service(ip).is_some_and(|name| has_claim(&name)) {
                log_failure(self.addresses.extend(ip, boot_time + left));
            }
        }
    }
}

fn log_failure(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot extend a grant; trying again at the next renewal");
    }
}

/// Renews the lease that an earlier fleetd has left, if there is one. Returns when it has ended.
#[boxed::future]
pub async fn renew_inherited(registry: &Registry, machine: &Machine, grants: &Grants) {
    if let Some(lease) = inherit(registry, &machine.id, &machine.boot_id).await {
        renew(&lease.membership, grants).await;
    }
}

/// Returns the lease of an earlier fleetd. Waits through any outage.
pub(super) async fn inherit(
    registry: &Registry,
    id: &MachineId,
    boot_id: &str,
) -> Option<InheritedLease> {
    loop {
        match registry.inherit_lease(id, boot_id).await {
            Ok(lease) => return lease,
            Err(error) => tracing::debug!(%error, "cannot renew the lease of the previous fleetd"),
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Renews a lease, and extends the grants with each renewal.
#[boxed::future]
pub async fn renew(membership: &Membership, grants: &Grants) -> LeaseExpired {
    let claims = watch::Sender::new(None);
    tokio::select! {
        expired = membership.keep_alive() => expired,
        never = read_claims(membership, &claims) => match never {},
        never = follow_renewals(membership, claims.subscribe(), grants) => match never {},
    }
}

/// The result of one read of this machine's claims.
struct Claims {
    names: BTreeSet<UnitName>,
    /// When the read began.
    asked_at: Instant,
}

/// Reads the claims again and again, because the records may be restored to an earlier state.
async fn read_claims(
    membership: &Membership,
    claims: &watch::Sender<Option<Claims>>,
) -> Infallible {
    loop {
        let asked_at = Instant::now();
        match membership.claims().await {
            Ok(found) => {
                let names = found.into_keys().collect();
                claims.send_replace(Some(Claims { names, asked_at }));
                sleep(membership.ttl / 4).await;
            }
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

/// Extends the grants after each renewal and each read of the claims, from the first read on.
async fn follow_renewals(
    membership: &Membership,
    mut claims: watch::Receiver<Option<Claims>>,
    grants: &Grants,
) -> Infallible {
    let mut renewals = membership.renewals();
    loop {
        let lease_end = *renewals.borrow_and_update() + membership.ttl;
        if let Some(Claims { names, asked_at }) = &*claims.borrow_and_update() {
            // A restore just after the read may have erased a claim. Another machine then waits at
            // least this long before it uses the unit or address, so the grant must end by then.
            let trusted_until = *asked_at + membership.ttl.max(agent::ROLLBACK_NOTICED_AFTER);
            grants.extend(lease_end.min(trusted_until), |name| names.contains(name));
        }
        // neither fails: the membership and the caller have the senders
        tokio::select! {
            _ = renewals.changed() => {}
            _ = claims.changed() => {}
        }
    }
}
