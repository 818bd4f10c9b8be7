//! Looks after the replicated volumes while fleetd is down or hangs.
//!
//! If the replicas get no snapshots, the writers are paused, so that the replicas do not fall further
//! behind. The machine may die, or its fleetd may never return. The writers are ended when the volume
//! goes to another machine.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use fence_guard::{GuardFiles, Resource};
use model::volume::{State, VolumeName, VolumeRecord, VolumeRecords};
use records::{RecordKind, Registry};
use tokio::time::{Instant, sleep, timeout};
use volumes::{Replication, SnapshotSender};

use super::handoff::Handoff;
use super::port::Services;
use super::renewal::{Grants, inherit};

const RECORDS: [RecordKind; 2] = [RecordKind::Volumes, RecordKind::Replicas];

const INTERVAL: Duration = Duration::from_millis(50);
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);
const SUCCESSOR_INTERVAL: Duration = Duration::from_secs(1);

/// How long a stop waits for the replicas. It is less than systemd's `TimeoutStopSec=`.
pub(super) const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(60);

/// The guard's share of that time. It ends the writers within a second, but closing a volume waits
/// for the disk. Only a guard that cannot run should use it up.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(HAND_OVER_TIMEOUT.as_secs() / 2);

/// For how long a volume may be written without any replica receiving its snapshots. The replicas need
/// a few seconds to connect again.
const MAX_UNREPLICATED: Duration = Duration::from_secs(5);

/// Pauses the writers of all replicated volumes when one volume has not been sent to any replica
/// for [`MAX_UNREPLICATED`]. After that, it does nothing more.
pub(super) async fn watch(
    handoff: &Handoff,
    registry: &Registry,
    grants: &Grants,
    services: &Services,
) -> Infallible {
    let watching_since = Instant::now();
    let volumes = replicated_volumes(handoff, registry).await;
    services
        .has_replicas
        .store(!volumes.is_empty(), Ordering::Relaxed);
    let mut sent_at = BTreeMap::from_iter(volumes.iter().map(|name| (name, watching_since)));
    while !sent_at.is_empty() {
        for (name, time) in &mut sent_at {
            if services.sender.is_sending(name) {
                *time = Instant::now();
            }
        }
        if let Some((name, _)) = sent_at
            .iter()
            .find(|(_, time)| time.elapsed() > MAX_UNREPLICATED)
        {
            tracing::warn!(volume = %name, "no replica gets the writes: pausing them until fleetd is back");
            match grants.guard.pause_writers((grants.uptime)()) {
                // all volumes are paused, so none is left to watch
                Ok(()) => sent_at.clear(),
                Err(error) => tracing::error!(%error, "cannot pause the writers"),
            }
        }
        sleep(INTERVAL).await;
    }
    std::future::pending().await
}

/// Lets the guard kill the paused writers of each volume that another machine has taken over. Their
/// clients would otherwise wait for as long as fleetd is down.
pub(super) async fn end_superseded(handoff: &Handoff) -> Infallible {
    let guard = handoff.grants().guard;
    loop {
        sleep(SUCCESSOR_INTERVAL).await;
        if !guard.paused().is_empty()
            && !handoff.is_whole_cluster()
            && let Err(error) = revoke_superseded(handoff, &guard).await
        {
            tracing::debug!(%error, "cannot find out whether the paused volumes have successors");
        }
    }
}

async fn revoke_superseded(handoff: &Handoff, guard: &GuardFiles) -> anyhow::Result<()> {
    let registry = handoff.connect().await?;
    let records = registry.snapshot(&[RecordKind::Volumes]).await?.volumes;
    for name in volumes::superseded(&records, &handoff.machine)? {
        let volume = Resource::volume(&name);
        if guard.is_paused(&volume) {
            tracing::warn!(volume = %name, "another machine has taken over: ending the writers");
            guard.revoke_volume(&volume, os::time::boot_time())?;
        }
    }
    Ok(())
}

/// Ends the writers of all replicated volumes, and sends their last writes to a replica. On a
/// machine that is the whole cluster, they keep running.
pub(super) async fn hand_over(handoff: &Handoff) -> io::Result<()> {
    let guard = handoff.grants().guard;
    if guard.volumes().is_empty() || handoff.is_whole_cluster() {
        return Ok(());
    }
    tracing::warn!("stopped while fleetd is down: handing the replicated volumes over");
    for volume in guard.volumes() {
        guard.revoke_volume(&volume, os::time::boot_time())?;
    }
    let closed = async {
        while !guard.volumes().is_empty() {
            sleep(INTERVAL).await;
        }
    };
    let is_closed = timeout(CLOSE_TIMEOUT, closed).await.is_ok();
    let registry = handoff.connect().await?;
    for name in replicated_volumes(handoff, &registry).await {
        let sent = match flush(&registry, &name).await {
            Ok(last) if is_closed => record_last_snapshot(handoff, &registry, &name, last).await,
            sent => sent.map(drop),
        };
        if let Err(error) = sent {
            tracing::warn!(volume = %name, "cannot hand the last writes over: {error:#}");
        }
    }
    Ok(())
}

/// Waits until a replica has all writes so far, or no replica can get them. Returns their snapshot.
async fn flush(registry: &Registry, name: &VolumeName) -> anyhow::Result<State> {
    let state = SnapshotSender::take_snapshot(name).await?;
    let wanted_replicas = 1;
    while matches!(
        Replication::judge(&read_volumes(registry).await, name, state, wanted_replicas),
        Replication::InProgress | Replication::Failing
    ) {
        sleep(FLUSH_INTERVAL).await;
    }
    Ok(state)
}

/// Records which snapshot has all writes. A successor then neither waits for this machine, nor
/// reports a possible loss.
async fn record_last_snapshot(
    handoff: &Handoff,
    registry: &Registry,
    name: &VolumeName,
    last: State,
) -> anyhow::Result<()> {
    loop {
        let lease = inherit(registry, &handoff.machine, &handoff.boot_id).await;
        let lease = lease.context("the machine's lease has ended")?;
        let records = read_volumes(registry).await;
        let own = records
            .managed(name)
            .filter(|it| it.machine == handoff.machine);
        let next = VolumeRecord {
            last_snapshot: Some(last),
            ..own.context("it has left the machine")?.clone()
        };
        match lease.membership.put_volume(name, &next, None).await {
            Ok(true) => return Ok(()),
            // a record has changed meanwhile, or the store has not answered
            Ok(false) | Err(_) => sleep(FLUSH_INTERVAL).await,
        }
    }
}

/// The volumes of this machine that could fail over.
async fn replicated_volumes(handoff: &Handoff, registry: &Registry) -> Vec<VolumeName> {
    let records = read_volumes(registry).await;
    let held = records.all.iter().filter(|(name, record)| {
        record.machine == handoff.machine && records.replicas_of(name).next().is_some()
    });
    held.map(|(name, _)| name.clone()).collect()
}

/// Reads the volumes and their replicas. Waits through any outage.
async fn read_volumes(registry: &Registry) -> VolumeRecords {
    loop {
        if let Ok(cluster) = registry.snapshot(&RECORDS).await {
            return cluster.volumes;
        }
        sleep(INTERVAL).await;
    }
}
