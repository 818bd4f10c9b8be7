//! Pauses units and volumes on a real machine.
//!
//! The freezer holds the processes of a unit. Any other process that has a file of the volume open for
//! writing gets SIGSTOP. The volume becomes read-only, so that no further process can write to it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use os::program::{NO_LIMIT, Run};
use parking_lot::Mutex;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};
use unitfile::UnitName;

use super::{Linux, belongs_to, log, podman_checks, set_read_only};
use crate::Resource;
use crate::freezer::{
    self, WATCHDOG_PROPERTIES, feed_watchdog, has_running_process, watched_process,
};
use crate::writers::{is_running, is_stopped, parent, send};

/// How long the writers of a volume may take to stand still before it becomes read-only. A write that
/// has begun would fail then.
const SETTLE_TIME: Duration = Duration::from_millis(500);
const SETTLE_INTERVAL: Duration = Duration::from_millis(10);

const WATCHDOG_INTERVAL: Duration = Duration::from_millis(100);

/// What the guard must keep up during the pauses.
#[derive(Default)]
pub(super) struct Pauses {
    /// For each unit, the tasks that feed its watchdog, and delay podman's checks.
    watchdogs: Mutex<BTreeMap<UnitName, JoinSet<()>>>,
    /// For each volume that is read-only, the writers outside of its units.
    closed: Mutex<BTreeMap<Resource, Vec<Pid>>>,
}

impl Linux {
    fn groups(&self, unit: &UnitName) -> Vec<(String, PathBuf)> {
        systemd::groups_of(self.bus, |service| belongs_to(unit, service))
    }

    /// Freezes a unit, and feeds its watchdog so that systemd does not end it during the pause. podman
    /// must not check it either.
    pub(super) fn pause_unit(&self, unit: &UnitName) {
        log(format!(
            "pausing {unit}: another machine could take it over"
        ));
        for (_, group) in self.groups(unit) {
            if let Err(error) = freezer::hold(&group)
                && group.exists()
            {
                log(format!("cannot pause {unit}: {error}"));
                // undo the partial freeze; the guard kills the unit if `keep_unit_paused` then
                // reports that it does not stand still
                let _ = freezer::release(&group);
            }
        }
        let mut show = self.systemctl();
        show.args(["show", WATCHDOG_PROPERTIES, "--", unit.as_str()]);
        let mut task = JoinSet::new();
        let groups = self.groups(unit);
        if let Some(container) = groups
            .iter()
            .find_map(|(_, it)| podman_checks::container(it))
        {
            let (delay, unit) = (
                podman_checks::delay(self.systemctl(), self.bus, container),
                unit.clone(),
            );
            task.spawn(async move {
                if let Err(error) = delay.await {
                    log(format!("cannot delay podman's checks of {unit}: {error}"));
                }
            });
        }
        task.spawn(async move {
            let properties = show.run(NO_LIMIT).await.unwrap_or_default();
            let Some(pid) = watched_process(&properties) else {
                return;
            };
            loop {
                // ignore a failure: systemd takes no message during a reload
                let _ = feed_watchdog(pid);
                sleep(WATCHDOG_INTERVAL).await;
            }
        });
        self.pauses.watchdogs.lock().insert(unit.clone(), task);
    }

    /// Returns whether the unit's own processes stand still. Freezes the commands that have begun in its
    /// context since the pause.
    pub(super) fn keep_unit_paused(&self, unit: &UnitName) -> bool {
        let mut are_still = Vec::new();
        for (service, group) in self.groups(unit) {
            if service == unit.as_str() {
                are_still.push(freezer::holds_processes(&group));
            } else {
                // ignore a failure: the command may have ended
                let _ = freezer::hold(&group);
            }
        }
        !are_still.is_empty() && !are_still.contains(&false)
    }

    pub(super) fn resume_unit(&self, unit: &UnitName) -> io::Result<()> {
        for (_, group) in self.groups(unit) {
            freezer::release(&group)?;
        }
        self.pauses.watchdogs.lock().remove(unit);
        if !self.files.is_revoked(&Resource::Unit(unit.clone())) {
            log(format!("{unit} continues"));
        }
        Ok(())
    }

    /// The units that the freezer holds.
    fn paused_units(&self) -> impl Iterator<Item = Resource> {
        let paused = self.files.paused().into_keys();
        paused.filter(|resource| matches!(resource, Resource::Unit(_)))
    }

    /// Stops the writers of a volume, and makes it read-only once they stand still, at the latest
    /// after `SETTLE_TIME`.
    pub(super) async fn pause_volume(&self, volume: &Resource) {
        let Some(directory) = self.directory(volume) else {
            return;
        };
        let users = self.paused_units();
        let users = users.filter(|unit| self.files.volumes_of(unit).contains(volume));
        let users = Vec::from_iter(users.map(|unit| unit.to_string()));
        let groups = systemd::groups_of(self.bus, |name| users.iter().any(|unit| unit == name));
        let is_settling = || {
            let mut held = groups
                .iter()
                .flat_map(|(_, group)| freezer::subgroups(group));
            held.any(|group| has_running_process(&group))
        };
        let early_search = self.stop_other_writers(volume);
        let settled = async {
            while !early_search.is_finished() || is_settling() {
                sleep(SETTLE_INTERVAL).await;
            }
        };
        // do not wait for longer, because another machine is about to open the volume
        let _ = timeout(SETTLE_TIME, settled).await;
        let path = directory.display();
        log(format!(
            "making {path} read-only: another machine could take it over"
        ));
        if let Err(error) = self.close_volume(volume).await {
            log(format!("cannot close {volume}, trying again: {error}"));
        }
        // wait for the search, so that it stops no process after the volume has been resumed
        let _ = early_search.await;
    }

    /// Makes a volume read-only, and sends SIGSTOP to the writers that already have a file open.
    /// The signals are sent even if the first step fails, as it does on a full volume.
    async fn close_volume(&self, volume: &Resource) -> io::Result<()> {
        self.pauses.closed.lock().remove(volume);
        let closed = match self.directory(volume) {
            Some(directory) => set_read_only(&directory, true).await,
            None => Ok(()),
        };
        let writers = self.stop_other_writers(volume).await?;
        closed?;
        self.pauses.closed.lock().insert(volume.clone(), writers);
        Ok(())
    }

    /// Starts a background search that sends SIGSTOP to the writers outside of the paused units.
    fn stop_other_writers(&self, volume: &Resource) -> JoinHandle<Vec<Pid>> {
        self.signal_writers(volume, Signal::SIGSTOP, self.paused_units())
    }

    /// Closes a volume again if that has failed, or if a shell or systemd has let a writer continue.
    pub(super) async fn keep_volume_paused(&self, volume: &Resource) {
        let writers = self.pauses.closed.lock().get(volume).cloned();
        if writers.is_none_or(|writers| writers.into_iter().any(is_running)) {
            // ignore a failure: the next round tries again
            let _ = self.close_volume(volume).await;
        }
    }

    pub(super) async fn resume_volume(&self, volume: &Resource) -> io::Result<()> {
        if let Some(directory) = self.directory(volume) {
            set_read_only(&directory, false).await?;
            log(format!("{} is writable again", directory.display()));
        }
        self.continue_processes(volume, self.stopped_processes(volume));
        Ok(())
    }

    /// The processes that a pause has stopped, whether or not they still have a file open. Includes
    /// their stopped ancestors, because `su` and `sudo` stop themselves when their child stops.
    pub(super) fn stopped_processes(&self, volume: &Resource) -> Vec<Pid> {
        let stopped_parent = |pid: &Pid| parent(*pid).filter(|parent| is_stopped(*parent));
        let noted = self.files.stopped(volume).into_iter().map(Pid::from_raw);
        let all = noted.flat_map(|pid| std::iter::successors(Some(pid), stopped_parent));
        all.collect()
    }

    pub(super) fn continue_processes(&self, volume: &Resource, pids: Vec<Pid>) {
        for process in pids
            .into_iter()
            .filter_map(|pid| send(Signal::SIGCONT, pid))
        {
            log(format!("{process} continues"));
        }
        if let Err(error) = self.files.forget_stopped(volume) {
            log(format!("cannot end the pause of {volume}: {error}"));
        }
    }
}
