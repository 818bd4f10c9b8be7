//! Opens the directory of a volume for writing, and closes it in a planned change. When the lease ends,
//! the [`fence_guard`] pauses its writers.
//!
//! The units have stopped by then, so the remaining writers are other processes, such as an
//! operator's shell. A writer keeps running if it only appends, and the volume is a plain directory
//! (`Closing::Directory`): that cannot damage the copy, and the directory is kept. All others get
//! time to finish, then SIGTERM, then SIGKILL.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use model::volume::{Closing, OtherWriter};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use unitfile::UnitName;

use super::command::run;
use super::pool::{LIVE, Pool};
use super::{Report, report};
use crate::place::Place;

/// How long a process, such as a copy, may take to finish before it gets a signal.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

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

/// Reports the processes that would write to a volume after its `units` have stopped.
pub(super) fn list(place: &Place, units: &[UnitName]) -> Result<()> {
    let is_excluded = |service: &str| {
        // a container outside of its unit's control group probably ends with the unit
        let prefixes = [
            "fleet-exec-",
            "fleet-health-",
            "fleet-volume-",
            "docker",
            "libpod-",
        ];
        prefixes.iter().any(|prefix| service.starts_with(prefix))
            || units.iter().any(|unit| unit.as_str() == service)
    };
    report(&Report::Writers(fence_guard::other_writers(
        &place.directory,
        is_excluded,
    )))
}

/// Ends the processes that write to a volume unless they may keep running, and makes a replicated
/// volume read-only.
pub(super) fn close(place: &Place, closing: Closing) -> Result<()> {
    ask_writers_to_end(place, closing)?;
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
        end_writers(place, closing, Signal::SIGKILL),
        "processes keep writing to it; \"fleetctl events\" names them"
    );
    Ok(())
}

/// Ends the processes that write to a volume. It stays open, because the machine may return to it.
pub(super) fn quiesce(place: &Place) -> Result<()> {
    if !ask_writers_to_end(place, Closing::Image)? {
        end_writers(place, Closing::Image, Signal::SIGKILL);
    }
    Ok(())
}

/// Gives the writers a moment to finish their work, reports the rest, and sends them SIGTERM. Returns
/// whether all have ended that must.
fn ask_writers_to_end(place: &Place, closing: Closing) -> Result<bool> {
    let writers = await_writers(place, closing, FINISH_TIMEOUT);
    if writers.is_empty() {
        return Ok(true);
    }
    report(&Report::Writers(writers))?;
    Ok(end_writers(place, closing, Signal::SIGTERM))
}

/// Sends `signal` to the writers that must end, and waits for them. Returns whether all have ended.
fn end_writers(place: &Place, closing: Closing, signal: Signal) -> bool {
    let mut writers = await_writers(place, closing, Duration::ZERO);
    writers.retain(|writer| !writer.may_keep_running(closing));
    for writer in &writers {
        fence_guard::send(signal, Pid::from_raw(writer.pid));
    }
    let may_keep_running = |writer: &OtherWriter| writer.may_keep_running(closing);
    writers.is_empty()
        || await_writers(place, closing, SIGNAL_TIMEOUT)
            .iter()
            .all(may_keep_running)
}

/// Waits up to `limit` until only writers remain that may keep running. Returns all writers.
fn await_writers(place: &Place, closing: Closing, limit: Duration) -> Vec<OtherWriter> {
    let since = Instant::now();
    loop {
        let writers = fence_guard::other_writers(&place.directory, |_| false);
        if since.elapsed() >= limit
            || writers
                .iter()
                .all(|writer| writer.may_keep_running(closing))
        {
            return writers;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
