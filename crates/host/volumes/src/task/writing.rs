//! Opens the directory of a volume for writing, and closes it in a planned change. When the lease ends,
//! the [`guard`] closes it.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;

use super::command::run;
use super::pool::{LIVE, Pool};
use super::{Report, report};
use crate::place::Place;

/// How long processes may take to end after each signal.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes a replicated volume writable.
pub(super) fn open(place: &Place) -> Result<()> {
    let pool = Pool::require(&place.name)?;
    if run!("btrfs", "property", "get", "-ts", pool.path(LIVE), "ro")?.trim() == "ro=true" {
        pool.ensure_headroom();
        run!(
            "btrfs",
            "property",
            "set",
            "-ts",
            pool.path(LIVE),
            "ro",
            "false"
        )?;
    }
    Ok(())
}

/// Ends the processes that write to a volume, and makes a replicated one read-only.
pub(super) fn close(place: &Place) -> Result<()> {
    end_writers(place, Signal::SIGTERM)?;
    if place.has_subvolume() && Pool::exists(&place.name) {
        // ignore a failure: a volume whose image is full or has failed must still be able to move
        // away
        let _ = run!(
            "btrfs",
            "property",
            "set",
            "-ts",
            &place.directory,
            "ro",
            "true"
        );
    }
    ensure!(
        end_writers(place, Signal::SIGKILL)?,
        "processes keep writing to it; the log of fleetd names them"
    );
    Ok(())
}

/// Ends the processes that write to a volume. It stays open, because the machine may return to it.
pub(super) fn quiesce(place: &Place) -> Result<()> {
    if !end_writers(place, Signal::SIGTERM)? {
        end_writers(place, Signal::SIGKILL)?;
    }
    Ok(())
}

/// Sends `signal` to the writers of a volume, and waits for them. Returns whether all have ended.
fn end_writers(place: &Place, signal: Signal) -> Result<bool> {
    let writers =
        Vec::from_iter(guard::writers(&place.directory).filter_map(|pid| guard::send(signal, pid)));
    let since = Instant::now();
    if writers.is_empty() {
        return Ok(true);
    }
    report(&Report::Progress(format!(
        "sent {signal} to {}",
        writers.join(", ")
    )))?;
    while guard::writers(&place.directory).next().is_some() {
        if since.elapsed() > SIGNAL_TIMEOUT {
            return Ok(false);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(true)
}
