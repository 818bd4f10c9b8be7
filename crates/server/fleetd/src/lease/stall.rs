//! Keeps the lease of a fleetd that stands still, as when it is swapped out or a thread is stuck.
//!
//! fleetd's *heartbeat* is the modification time of the handoff file. While that stays the same,
//! the service keeps the lease as in a restart. It cannot send snapshots, because fleetd still has
//! the cluster's port, so the writers of replicated volumes are paused after a few seconds.
//!
//! After [`MAX_STALL`] the lease ends, and the units move. On a machine with replicated volumes,
//! that would lose the writes before the pause. There the service kills fleetd instead, which
//! turns the stall into a restart.

use std::fs::File;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::absence::keep_lease;
use super::handoff::{HEARTBEAT_INTERVAL, Handoff};
use super::port::{Services, fleetd_process};

/// For how long the lease outlasts a fleetd that stands still.
const MAX_STALL: Duration = Duration::from_secs(20);

/// fleetd stands still if this many looks in a row, two for each heartbeat, find no new one. The
/// looks are counted, and not timed, because this process may have stood still as well.
const SILENT_LOOKS: u32 = 5;

/// Stands in for fleetd during each of its stalls. Returns when `stop` is cancelled, but not during
/// a stall that is still covered.
pub(super) async fn cover(
    file: &File,
    handoff: &Handoff,
    services: &Services,
    stop: &CancellationToken,
) {
    while let Some(last) = stop.run_until_cancelled(next_stall(file)).await {
        tracing::warn!("fleetd stands still: keeping the machine's lease");
        let keep = async {
            if let Err(error) = keep_lease(handoff, services, MAX_STALL).await {
                tracing::error!(%error, "cannot keep the machine's lease");
            }
            std::future::pending().await
        };
        let give_up = async {
            sleep(MAX_STALL).await;
            if services.has_replicas.load(Ordering::Relaxed) {
                tracing::error!("killing fleetd, so that the replicas get the last writes");
                match kill_fleetd(handoff) {
                    Ok(()) => std::future::pending().await,
                    Err(error) => tracing::error!(%error, "cannot kill fleetd"),
                }
            }
            stop.cancelled().await;
        };
        let continues = async { while look(file).await == last {} };
        tokio::select! {
            biased;
            () = continues => tracing::info!("fleetd continues"),
            () = keep => {}
            () = give_up => {}
        }
    }
}

/// Waits until the heartbeat has ceased, and returns the last one.
async fn next_stall(file: &File) -> Option<SystemTime> {
    let (mut last, mut silent_looks) = (None, 0);
    while silent_looks < SILENT_LOOKS {
        let latest = look(file).await;
        silent_looks = if latest == last { silent_looks + 1 } else { 0 };
        last = latest;
    }
    last
}

/// Returns the latest heartbeat, after half of its interval.
async fn look(file: &File) -> Option<SystemTime> {
    sleep(HEARTBEAT_INTERVAL / 2).await;
    file.metadata().ok()?.modified().ok()
}

/// The process still exists, because its lock on the handoff file does.
fn kill_fleetd(handoff: &Handoff) -> io::Result<()> {
    let pid = fleetd_process(&handoff.lock).parse().ok();
    let pid = pid.filter(|pid| *pid > 1).ok_or(io::ErrorKind::NotFound)?;
    Ok(kill(Pid::from_raw(pid), Signal::SIGKILL)?)
}
