//! Keeps the machine's lease in the place of a fleetd that has ended or stands still.
//!
//! Each renewal extends the *grants*: the local files that say until when fenced units, volumes and
//! addresses may be used. If fleetd is back within 2 s, the cluster notices nothing. After that, the
//! records say that fleetd is down.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use model::volume::VolumeName;
use records::{InheritedLease, RecordKind, Registry};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::handoff::Handoff;
use super::port::Services;
use super::renewal::{Grants, inherit, renew};
use super::replicas;

/// The cluster does not learn of a restart that is shorter than this.
const QUICK_RESTART: Duration = Duration::from_secs(2);

/// For how long snapshots are sent after the last renewal. The guard has paused the writers by then, so
/// the replicas get all their writes.
const LAST_WRITES_TIME: Duration = Duration::from_secs(15);

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The lifetime of addresses and the pause between its renewals, on a machine that is the whole cluster.
const SOLE_TTL: Duration = Duration::from_secs(6);
const SOLE_INTERVAL: Duration = Duration::from_secs(1);

/// A lease of a hundred years.
const UNLIMITED: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Renews the machine's lease until a fleetd has registered, or `limit` has passed.
///
/// # Errors
/// The machine's identity or the options of etcd are unusable.
pub(super) async fn keep_lease(
    handoff: &Handoff,
    services: &Services,
    limit: Duration,
) -> io::Result<()> {
    let (grants, deadline) = (handoff.grants(), Instant::now() + limit);
    if handoff.is_whole_cluster() {
        match extend_without_store(&grants).await {}
    }
    let registry = handoff.connect().await?;
    let lease = inherit(&registry, &handoff.machine, &handoff.boot_id);
    let Ok(Some(lease)) = timeout_at(deadline, lease).await else {
        // the store did not answer in time, or there is no lease to keep
        return Ok(());
    };
    let membership = lease.membership.clone();
    let keep = async {
        let _ = timeout_at(deadline, renew(&membership, &grants)).await;
        tracing::error!("fleetd is not back: the machine's lease ends");
        sleep(membership.ttl + LAST_WRITES_TIME).await;
    };
    tokio::select! {
        () = keep => {}
        () = report_absence(&registry, lease) => {}
        never = replicas::watch(handoff, &registry, &grants, services) => match never {},
    }
    Ok(())
}

/// Extends the grants on a machine that is the whole cluster. That is safe: no other machine could
/// take anything over, and none can join without fleetd. The guard gets a lease that outlasts even
/// this service, and the next fleetd shortens it again.
async fn extend_without_store(grants: &Grants) -> Infallible {
    let now = (grants.uptime)();
    if let Err(error) = grants.guard.extend_lease(now + UNLIMITED, now) {
        tracing::warn!(%error, "cannot tell the guard that no lease is needed");
    }
    loop {
        grants.extend(Instant::now() + SOLE_TTL, |_| true);
        sleep(SOLE_INTERVAL).await;
    }
}

/// Tells the cluster that fleetd is down, unless fleetd is back within `QUICK_RESTART`. Returns
/// when a fleetd has registered.
async fn report_absence(registry: &Registry, mut lease: InheritedLease) {
    if timeout(QUICK_RESTART, lease.superseded()).await.is_ok() {
        return;
    }
    loop {
        match announce(registry, &mut lease).await {
            Ok(true) => break,
            Ok(false) => return,
            Err(error) => tracing::debug!(%error, "cannot tell the cluster that fleetd is down"),
        }
        sleep(RETRY_DELAY).await;
    }
    lease.superseded().await;
    // the registration may have expired instead, while the replicas still need the last writes
    sleep(LAST_WRITES_TIME).await;
}

/// Records that fleetd is down. Returns false if the next fleetd has registered.
async fn announce(registry: &Registry, lease: &mut InheritedLease) -> Result<bool, records::Error> {
    let records = registry.snapshot(&[RecordKind::Replicas]).await?.volumes;
    let machine = &lease.membership.machine.id;
    let own = records
        .replicas
        .iter()
        .filter(|(_, all)| all.contains_key(machine));
    let own: Vec<VolumeName> = own.map(|(name, _)| name.clone()).collect();
    lease.announce_restart(&own).await
}
