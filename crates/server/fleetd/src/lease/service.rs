//! `fleet:lease.service`: takes the place of a fleetd that has ended, until the next one has registered.
//!
//! It renews the machine's lease, and with it the *grants*: the local files that say until when
//! fenced units, volumes and addresses may be used. It also sends snapshots to replicas, and keeps
//! the routes of the front current. Its settings come from the [`Handoff`] file that fleetd wrote.
//!
//! If fleetd is back within 2 s, the cluster notices nothing. After that, the service records that
//! fleetd is down. After two minutes it lets the lease end, and the machine is lost.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use address::AddressFiles;
use fence_guard::GuardFiles;
use front::RouteKeeper;
use members::RemoteMembers;
use model::Machine;
use model::volume::VolumeName;
use records::{InheritedLease, RecordKind, Registry};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::handoff::{Handoff, PATH};
use super::port::{self, Services};
use super::renewal::{Grants, inherit, renew};
use super::{MAX_ABSENCE, replicas};

/// The cluster does not learn of a restart that is shorter than this.
const QUICK_RESTART: Duration = Duration::from_secs(2);

/// For how long snapshots are sent after the last renewal. The guard has paused the writers by then, so
/// the replicas get all their writes.
const LAST_WRITES_TIME: Duration = Duration::from_secs(15);

/// How long a stop waits for the replicas. It is less than systemd's `TimeoutStopSec=`.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_millis(100);

/// The lease and the pause between its renewals, on a machine that is the whole cluster.
const SOLE_TTL: Duration = Duration::from_secs(6);
const SOLE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the service.
///
/// # Errors
/// The file from fleetd or the machine's identity is unusable.
#[boxed::future]
pub async fn serve() -> io::Result<()> {
    let Some(file) = os::file::if_exists(File::open(PATH))? else {
        return Ok(());
    };
    let handoff: Handoff = serde_json::from_reader(io::BufReader::new(&file))?;
    let inode = file.metadata()?.ino();
    // the service is relieved when the handoff file is deleted or replaced
    let relieved = async {
        while fs::metadata(PATH).is_ok_and(|present| present.ino() == inode) {
            sleep(INTERVAL).await;
        }
    };
    let services = Arc::new(Services {
        sender: Arc::default(),
        has_replicas: false.into(),
        routes: handoff.route_keeper(),
    });
    let keep_routes = async {
        match &services.routes {
            Some(routes) => routes.run().await,
            None => std::future::pending().await,
        }
    };
    let stand_in = async {
        end_of_fleetd(file).await?;
        tokio::select! {
            biased;
            () = relieved => Ok(()),
            ended = take_over(&handoff, &services) => ended,
            () = port::serve(&handoff, &services) => Ok(()),
        }
    };
    tokio::select! {
        ended = stand_in => ended,
        never = keep_routes => match never {},
    }
}

/// Waits until fleetd has ended, which releases its lock on the file. It uses a thread of its own,
/// because a blocked thread of the runtime would delay the end of the process.
async fn end_of_fleetd(handoff: File) -> io::Result<()> {
    let (sender, unlocked) = oneshot::channel();
    std::thread::Builder::new().spawn(move || sender.send(handoff.lock_shared()))?;
    unlocked.await.map_err(io::Error::other)?
}

/// Keeps the lease, and then waits for as long as the machine's front is open, whose routes this
/// service renews. SIGTERM ends both.
async fn take_over(handoff: &Handoff, services: &Services) -> io::Result<()> {
    // at a shutdown, systemd stops this service after the units
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = CancellationToken::new();
    let work = async {
        keep_lease(handoff, services, &stop).await?;
        while !stop.is_cancelled() && services.routes.as_ref().is_some_and(RouteKeeper::has_front) {
            stop.run_until_cancelled(sleep(SOLE_INTERVAL)).await;
        }
        Ok(())
    };
    let follow_signal = async {
        terminate.recv().await;
        stop.cancel();
        std::future::pending().await
    };
    tokio::select! {
        ended = work => ended,
        ended = follow_signal => ended,
    }
}

/// Renews the machine's lease until a fleetd has registered, `MAX_ABSENCE` has passed, or `stop` is
/// cancelled. After `stop`, it first waits for the replicas to get the last writes.
async fn keep_lease(
    handoff: &Handoff,
    services: &Services,
    stop: &CancellationToken,
) -> io::Result<()> {
    tracing::info!("fleetd has ended: keeping the machine's lease for up to two minutes");
    let grants = Grants {
        guard: GuardFiles {
            runtime_units: handoff.runtime_units.clone(),
            drop_ins: handoff.drop_ins.clone(),
        },
        addresses: AddressFiles::new(&handoff.addresses),
        uptime: Arc::new(os::time::boot_time),
    };
    let Some(connected) = stop.run_until_cancelled(connect(handoff)).await else {
        return Ok(());
    };
    let Some(registry) = connected? else {
        let extended = timeout(MAX_ABSENCE, extend_without_store(&grants));
        stop.run_until_cancelled(extended).await;
        return Ok(());
    };
    let machine = Machine {
        boot_id: handoff.boot_id.clone(),
        ..Machine::new(handoff.machine.clone())
    };
    let deadline = Instant::now() + MAX_ABSENCE;
    let inherited = timeout(MAX_ABSENCE, inherit(&registry, &machine));
    let Some(Ok(Some(lease))) = stop.run_until_cancelled(inherited).await else {
        // the service was stopped, the store did not answer in time, or there is no lease to keep
        return Ok(());
    };
    let membership = lease.membership.clone();
    let keep = async {
        let _ = tokio::time::timeout_at(deadline, renew(&membership, &grants)).await;
        tracing::error!("fleetd is not back: the machine's lease ends");
        sleep(membership.ttl + LAST_WRITES_TIME).await;
    };
    let stopped = async {
        stop.cancelled().await;
        let _ = timeout(FLUSH_TIMEOUT, replicas::flush(handoff, &registry)).await;
    };
    tokio::select! {
        () = stopped => {}
        () = keep => {}
        () = report_absence(&registry, lease) => {}
        never = replicas::watch(handoff, &registry, &grants, services) => match never {},
    }
    Ok(())
}

/// Returns none if the records exist only in the store of this machine's fleetd.
async fn connect(handoff: &Handoff) -> io::Result<Option<Registry>> {
    let prefix = &handoff.key_prefix;
    let registry = if let Some(options) = &handoff.etcd {
        Registry::connect(options, prefix).await
    } else {
        let others = RemoteMembers::load(&handoff.identity, &handoff.machine);
        let stores = others.map_err(io::Error::other)?.stores();
        if stores.is_empty() {
            return Ok(None);
        }
        Registry::from_channels(stores, prefix, REQUEST_TIMEOUT).await
    };
    registry.map(Some).map_err(io::Error::other)
}

/// Extends the grants on a machine that is the whole cluster. That is safe: no lease expires while
/// the only store is down, and no other machine could take anything over.
async fn extend_without_store(grants: &Grants) -> Infallible {
    loop {
        grants.extend(Instant::now() + SOLE_TTL, |_| true);
        sleep(SOLE_INTERVAL).await;
    }
}

/// Tells the cluster that fleetd is down, unless fleetd is back within `QUICK_RESTART`. Returns
/// when a fleetd has registered, which is the only sign that a fleetd of an earlier release gives.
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
        sleep(INTERVAL).await;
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
