//! `fleet:lease.service`: takes the place of fleetd. Its settings come from the [`Handoff`] file that
//! fleetd wrote.
//!
//! | fleetd | the service |
//! |---|---|
//! | works | waits |
//! | stands still | keeps the lease for a short time; see [`stall`] |
//! | has ended | keeps the lease for two minutes, and sends snapshots to the replicas |
//! | stays down | lets the lease end; ends paused writers when their volume has a successor |
//! | has registered again | ends, and a new one starts |
//!
//! In all of these, it keeps the routes of the front current.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use front::RouteKeeper;
use model::own_service::LEASE;
use os::command;
use os::program::Run as _;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::absence::keep_lease;
use super::handoff::{Handoff, PATH, open_presence_lock};
use super::port::{self, Services};
use super::{MAX_ABSENCE, replicas, stall};

/// How long systemd may take to list its jobs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

const INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the service.
///
/// # Errors
/// The file from fleetd or the machine's identity is unusable.
#[boxed::future]
pub async fn serve(stop: CancellationToken) -> io::Result<()> {
    let Some(file) = os::file::if_exists(File::open(PATH))? else {
        return Ok(());
    };
    let handoff: Handoff = serde_json::from_reader(io::BufReader::new(&file))?;
    let presence = open_presence_lock()?;
    presence.lock()?;
    let inode = file.metadata()?.ino();
    // the service ends when the handoff file is deleted or replaced
    let file_is_gone = async {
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
        tokio::select! {
            ended = end_of_fleetd(file.try_clone()?) => ended?,
            () = stall::cover(&file, &handoff, &services, &stop) => return Ok(()),
        }
        tokio::select! {
            biased;
            () = file_is_gone => Ok(()),
            ended = take_over(&handoff, &services) => ended,
            ended = hand_over_at_stop(&handoff, &stop) => ended,
            () = port::serve(&handoff, &services) => Ok(()),
        }
    };
    tokio::select! {
        ended = stand_in => ended,
        never = keep_routes => match never {},
        never = replicas::end_superseded(&handoff) => match never {},
    }
}

/// Waits until fleetd has ended, which releases its lock on the file. It uses a thread of its own,
/// because a blocked thread of the runtime would delay the end of the process.
async fn end_of_fleetd(handoff: File) -> io::Result<()> {
    let (sender, unlocked) = oneshot::channel();
    std::thread::Builder::new().spawn(move || sender.send(handoff.lock_shared()))?;
    unlocked.await.map_err(io::Error::other)?
}

/// Keeps the lease, and then waits for as long as the front or a paused volume needs this service.
async fn take_over(handoff: &Handoff, services: &Services) -> io::Result<()> {
    tracing::info!("fleetd has ended: keeping the machine's lease for up to two minutes");
    if let Err(error) = keep_lease(handoff, services, MAX_ABSENCE).await {
        tracing::error!(%error, "cannot keep the machine's lease");
    }
    let guard = handoff.grants().guard;
    let has_front = || services.routes.as_ref().is_some_and(RouteKeeper::has_front);
    while has_front() || !guard.volumes().is_empty() {
        sleep(IDLE_INTERVAL).await;
    }
    Ok(())
}

/// Waits for SIGTERM. If systemd stops the service for good, the lease ends with it, so the replicas
/// first get the last writes. At a shutdown, the fenced units have stopped by then.
///
/// # Errors
/// The signal belongs to a restart or to `systemctl kill`. Only a failure makes systemd start the
/// service again after the latter.
async fn hand_over_at_stop(handoff: &Handoff, stop: &CancellationToken) -> io::Result<()> {
    stop.cancelled().await;
    // ask with systemctl, which needs no D-Bus
    let mut list = command!("systemctl", "list-jobs", "--no-legend", LEASE.name);
    let mut jobs = list.run(ANSWER_TIMEOUT).await;
    if jobs.is_err() {
        // systemd signals all processes of the service, and may have found the new one too
        jobs = list.run(ANSWER_TIMEOUT).await;
    }
    match jobs.as_ref().map(|jobs| jobs.split_whitespace().nth(2)) {
        Ok(Some("restart")) => Ok(()),
        Ok(None) => Err(io::Error::other("terminated while fleetd is down")),
        _ => timeout(replicas::HAND_OVER_TIMEOUT, replicas::hand_over(handoff))
            .await
            .unwrap_or(Ok(())),
    }
}
