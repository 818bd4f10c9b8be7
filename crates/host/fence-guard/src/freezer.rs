//! Makes the processes of a unit stand still, with the freezer of control groups (cgroup v2).
//!
//! This does not use `systemctl freeze`, which needs an answer of systemd and refuses a unit that has
//! a job.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use nix::sys::socket::{ControlMessage, MsgFlags, UnixAddr, UnixCredentials, sendmsg};

/// The option of `systemctl show` whose output [`watched_process`] needs.
pub const WATCHDOG_PROPERTIES: &str = "--property=MainPID,WatchdogUSec";

/// The group for the paused processes of a unit, below its own.
const HELD: &str = "fleet-paused";

/// Freezes or thaws a control group. A process in a system call freezes when that returns.
///
/// # Errors
/// The group does not exist, or the kernel has no freezer.
pub fn set_frozen(group: &Path, is_frozen: bool) -> io::Result<()> {
    let value = if is_frozen { "1" } else { "0" };
    fs::write(group.join("cgroup.freeze"), value)
}

/// Freezes the processes of a unit in groups below its own. systemd would thaw the unit's group for a
/// reload or a stop, and from version 256 on it hangs when it starts a command in a frozen group.
pub(crate) fn hold(group: &Path) -> io::Result<()> {
    fs::create_dir_all(group.join(HELD))?;
    for subgroup in subgroups(group) {
        os::file::if_exists(set_frozen(&subgroup, true))?;
    }
    move_processes(group, &group.join(HELD))
}

/// Undoes [`hold`].
pub(crate) fn release(group: &Path) -> io::Result<()> {
    os::file::if_exists(move_processes(&group.join(HELD), group))?;
    for subgroup in subgroups(group) {
        os::file::if_exists(set_frozen(&subgroup, false))?;
    }
    // ignore a failure: a killed process may still be in it, and systemd removes it with the unit's group
    let _ = fs::remove_dir(group.join(HELD));
    Ok(())
}

/// Whether the processes that [`hold`] has frozen still exist, and cannot return from the kernel.
pub(crate) fn holds_processes(group: &Path) -> bool {
    let populated = Vec::from_iter(
        subgroups(group).filter(|group| has_line(group, "cgroup.events", "populated 1")),
    );
    !populated.is_empty()
        && populated
            .iter()
            .all(|group| has_line(group, "cgroup.freeze", "1"))
}

/// The groups below that of a unit, except the one in which systemd starts the commands of a container.
pub(crate) fn subgroups(group: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = os::file::entries(group.to_owned()).map(|entry| entry.path());
    paths.filter(|path| path.is_dir() && !path.ends_with(".control"))
}

/// Moves all processes of a group, also those that they create meanwhile.
fn move_processes(from: &Path, to: &Path) -> io::Result<()> {
    let mut moved = BTreeSet::new();
    loop {
        let processes = fs::read_to_string(from.join("cgroup.procs"))?;
        // a process that is exiting stays in the list
        let new = Vec::from_iter(
            processes
                .lines()
                .filter(|pid| moved.insert((*pid).to_owned())),
        );
        if new.is_empty() {
            return Ok(());
        }
        for pid in new {
            match fs::write(to.join("cgroup.procs"), pid) {
                Err(error) if error.raw_os_error() == Some(nix::libc::ESRCH) => {}
                written => written?,
            }
        }
    }
}

/// Whether a group has a process that is not frozen yet.
pub fn has_running_process(group: &Path) -> bool {
    has_line(group, "cgroup.events", "frozen 0")
}

fn has_line(group: &Path, file: &str, wanted: &str) -> bool {
    fs::read_to_string(group.join(file)).is_ok_and(|text| text.lines().any(|line| line == wanted))
}

/// Returns the process that must notify systemd because of `WatchdogSec=`, from the
/// [`WATCHDOG_PROPERTIES`] of its unit.
pub fn watched_process(properties: &str) -> Option<i32> {
    let value = |name| properties.lines().find_map(|line| line.strip_prefix(name));
    value("WatchdogUSec=").filter(|time| !["0", "infinity"].contains(time))?;
    value("MainPID=")?.parse().ok().filter(|pid| *pid > 0)
}

/// Sends `WATCHDOG=1` in the name of a frozen process, which systemd would end otherwise.
///
/// # Errors
/// The process has ended, or systemd does not take the message.
pub fn feed_watchdog(pid: i32) -> io::Result<()> {
    let sender = UnixCredentials::from(nix::libc::ucred {
        pid,
        uid: 0,
        gid: 0,
    });
    sendmsg(
        UnixDatagram::unbound()?.as_raw_fd(),
        &[IoSlice::new(b"WATCHDOG=1")],
        &[ControlMessage::ScmCredentials(&sender)],
        MsgFlags::MSG_DONTWAIT,
        Some(&UnixAddr::new("/run/systemd/notify")?),
    )?;
    Ok(())
}
