//! Freezes the processes of units while their files are read.
//!
//! Containers are also paused with podman, which then skips their health checks. This code runs in
//! a *task*, a transient service. systemd runs `fleetd volume thaw` however that service ends.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fence_guard::freezer::{
    WATCHDOG_PROPERTIES, feed_watchdog, has_running_process, set_frozen, watched_process,
};
use model::volume::frozen_path;
use os::program::BlockingProcess;
use serde::{Deserialize, Serialize};
use systemd::Bus;
use unitfile::UnitName;

use super::command::{finish, run};

/// The longest freeze.
const LIMIT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A unit that may write to a volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Writer {
    pub(crate) unit: UnitName,
    pub(crate) is_container: bool,
    pub(crate) is_up: bool,
}

/// Units that are frozen, until this is dropped.
pub(super) struct Frozen {
    has_units: bool,
    since: Instant,
    /// Dropping this stops the thread that calls [`suppress_failure_detection`].
    _suppression: mpsc::Sender<()>,
}

/// What a freeze of some units affects.
#[derive(Default)]
struct Targets {
    /// The absolute paths of the control groups of the units and their containers.
    groups: Vec<String>,
    /// The IDs of their running containers.
    containers: Vec<String>,
    /// The processes that must notify systemd because of `WatchdogSec=`.
    watched: Vec<i32>,
}

impl Targets {
    fn find(writers: &[Writer]) -> Result<Targets> {
        let mut targets = Targets::default();
        for writer in writers {
            let unit = writer.unit.as_str();
            for (_, group) in systemd::groups_of(Bus::System, |name| name == unit) {
                // leave out a container that its user has paused, so that it is not thawed
                let is_paused_container = !group.ends_with(unit) && is_frozen(&group);
                if !is_paused_container {
                    targets.groups.push(group.display().to_string());
                }
            }
            let shown = run!("systemctl", "show", WATCHDOG_PROPERTIES, "--", unit)?;
            targets.watched.extend(watched_process(&shown));
            if writer.is_container {
                targets.containers.extend(running_containers(&writer.unit)?);
            }
        }
        Ok(targets)
    }
}

fn is_frozen(group: &Path) -> bool {
    fs::read_to_string(group.join("cgroup.freeze")).is_ok_and(|state| state.trim() == "1")
}

impl Frozen {
    /// Freezes the units, and waits until their processes stand still. The list for [`thaw`] is
    /// written first, so that nothing stays frozen if the task is killed halfway.
    pub(super) fn new(writers: &[Writer]) -> Result<Frozen> {
        let mark =
            |writer: &Writer| Path::new(crate::RUNTIME_DIRECTORY).join(frozen_path(&writer.unit));
        let marks = Vec::from_iter(writers.iter().map(mark));
        let Targets {
            groups,
            containers,
            watched,
        } = Targets::find(writers)?;
        fs::write(list_path()?, [&groups[..], &containers].concat().join("\n"))?;
        suppress_failure_detection(&marks, &watched);
        let (_suppression, end) = mpsc::channel();
        std::thread::spawn(move || {
            while end.recv_timeout(POLL_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                suppress_failure_detection(&marks, &watched);
            }
        });
        let frozen = Frozen {
            has_units: !groups.is_empty(),
            since: Instant::now(),
            _suppression,
        };
        for container in &containers {
            run!("podman", "pause", container)?;
        }
        for group in groups.iter().map(Path::new).filter(|group| group.exists()) {
            set_frozen(group, true).context("cannot freeze the unit")?;
            while has_running_process(group) {
                frozen.sleep_within_limit()?;
            }
        }
        Ok(frozen)
    }

    /// Waits for a program that prints little, and returns its output.
    pub(super) fn wait_for(&self, mut process: BlockingProcess) -> Result<String> {
        while process.child.try_wait()?.is_none() {
            self.sleep_within_limit()?;
        }
        finish(process, 0)
    }

    pub(super) fn duration(&self) -> Duration {
        self.since.elapsed()
    }

    fn sleep_within_limit(&self) -> Result<()> {
        std::thread::sleep(POLL_INTERVAL);
        self.check_limit()
    }

    pub(super) fn check_limit(&self) -> Result<()> {
        let limit = LIMIT.as_secs();
        ensure!(
            self.since.elapsed() < LIMIT || !self.has_units,
            "the unit would be frozen for more than {limit} s; use VolumeDump= or VolumeMode=replicate"
        );
        Ok(())
    }
}

/// Keeps health checks, and the watchdogs of these processes, from taking the freeze for a failure.
/// `marks` are files that tell the agent that a unit is frozen.
fn suppress_failure_detection(marks: &[PathBuf], watched: &[i32]) {
    marks
        .iter()
        .for_each(|mark| drop(fs::write(mark, "frozen\n")));
    watched.iter().for_each(|pid| drop(feed_watchdog(*pid)));
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // ignore a failure: `ExecStopPost=` of the task tries again
        let _ = thaw();
    }
}

/// The IDs of a Quadlet's containers that are running.
fn running_containers(unit: &UnitName) -> Result<Vec<String>> {
    let filter = format!("--filter=label=PODMAN_SYSTEMD_UNIT={unit}");
    let ids = run!("podman", "ps", "--quiet", "--filter=status=running", filter)?;
    Ok(ids.lines().map(str::to_owned).collect())
}

/// The file with the control groups and containers that this task has frozen.
fn list_path() -> Result<PathBuf> {
    let task = std::env::var("INVOCATION_ID").context("INVOCATION_ID")?;
    Ok(Path::new(crate::TASK_DIRECTORY).join(format!("{task}.frozen")))
}

/// Thaws what this task has frozen.
pub(super) fn thaw() -> Result<()> {
    let list = list_path()?;
    let Ok(frozen) = fs::read_to_string(&list) else {
        return Ok(());
    };
    // ignore failures: the control group or container is gone if its unit was killed meanwhile
    for line in frozen.lines() {
        if line.starts_with('/') {
            let _ = set_frozen(Path::new(line), false);
        } else {
            let _ = run!("podman", "unpause", line);
        }
    }
    Ok(fs::remove_file(list)?)
}
