//! The guard on a real machine.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use nix::sys::signal::Signal;
use nix::time::ClockId;
use nix::unistd::Pid;
use os::command;
use os::program::{Command, NO_LIMIT, Run};
use systemd::Bus;
use tokio::task::{JoinHandle, spawn_blocking};
use unitfile::UnitName;

use crate::writers::{send, writers};
use crate::{GuardFiles, Host, Resource};

/// How long the guard waits for an answer of systemd.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the guard as [`SERVICE`](crate::SERVICE).
///
/// # Errors
/// systemd cannot be told that the guard is ready.
#[boxed::future]
pub async fn serve(files: GuardFiles) -> io::Result<()> {
    let bus = if files.runtime_units.ends_with("user") {
        Bus::User
    } else {
        Bus::System
    };
    sd_notify::notify(&[sd_notify::NotifyState::Ready])?;
    crate::watch(files.clone(), Arc::new(Linux { files, bus })).await;
    Ok(())
}

struct Linux {
    files: GuardFiles,
    bus: Bus,
}

impl Linux {
    /// Prepares a call of systemctl, which works even after a shutdown has stopped D-Bus.
    fn systemctl(&self) -> Command {
        let mut systemctl = command!("systemctl", "--no-ask-password");
        systemctl.args(matches!(self.bus, Bus::User).then_some("--user"));
        // hide the notification socket, or systemctl would report its own exit status as the
        // guard's
        systemctl.env_remove("NOTIFY_SOCKET");
        systemctl
    }

    /// The processes of a unit and of the services that run in its context, by service.
    fn services(&self, unit: &UnitName) -> BTreeMap<String, Vec<Pid>> {
        systemd::processes_of(self.bus, |service| {
            let command = || Some(service.strip_prefix("fleet-exec-")?.split_once('-')?.1);
            [
                Some(service),
                service.strip_prefix("fleet-health-"),
                command(),
            ]
            .contains(&Some(unit.as_str()))
        })
    }

    /// Removes a unit's token, and waits until systemd has answered a request. systemd may have
    /// read the token without having created the process yet. It does both before it answers, so a
    /// later search finds the process.
    async fn lock_out_unit(&self, unit: &Resource) -> io::Result<()> {
        self.files.remove_grant(unit)?;
        let mut request = self.systemctl();
        request.args(["show", "--property=Version"]);
        request.run(NO_LIMIT).await.map(drop)
    }

    fn directory(&self, volume: &Resource) -> Option<PathBuf> {
        fs::read_link(self.files.grant(volume)).ok()
    }

    /// Kills the writers of a volume as they are found, apart from the processes of some units.
    fn kill_writers(&self, volume: &Resource, spared: Vec<String>) -> Option<JoinHandle<()>> {
        let (directory, bus) = (self.directory(volume)?, self.bus);
        let is_spared = move |pid: &Pid| {
            let units =
                systemd::processes_of(bus, |service| spared.iter().any(|unit| unit == service));
            units.values().any(|pids| pids.contains(pid))
        };
        Some(spawn_blocking(move || {
            let writers = writers(&directory).filter(|pid| !is_spared(pid));
            for killed in writers.filter_map(|pid| send(Signal::SIGKILL, pid)) {
                log(format!(
                    "killed {killed}, which writes to {} without a lease",
                    directory.display()
                ));
            }
        }))
    }
}

#[async_trait]
impl Host for Linux {
    fn uptime(&self) -> Duration {
        systemd::uptime()
    }

    async fn systemd_start(&self) -> Option<Duration> {
        let mut show = self.systemctl();
        show.args(["show", "--value", "--property=UserspaceTimestampMonotonic"]);
        let start = show.run(ANSWER_TIMEOUT).await.ok()?.trim().parse().ok()?;
        let suspended = self
            .uptime()
            .saturating_sub(ClockId::CLOCK_MONOTONIC.now().ok()?.into());
        Some(Duration::from_micros(start) + suspended)
    }

    async fn stop(&self, resource: &Resource) {
        let Resource::Unit(unit) = resource else {
            // Kill all writers at once, except the revoked units, which get time to stop. The
            // search starts now because it must end within that time.
            self.kill_writers(
                resource,
                self.files
                    .revoked()
                    .keys()
                    .map(Resource::to_string)
                    .collect(),
            );
            return tokio::time::sleep(self.files.stop_time(resource)).await;
        };
        log(format!(
            "stopping {unit}: the machine's lease or its claim has ended"
        ));
        let helpers = self
            .services(unit)
            .into_keys()
            .filter(|service| service != unit.as_str());
        let mut stop = self.systemctl();
        stop.args(["stop", "--", unit.as_str()]).args(helpers);
        if let Err(error) = stop.run(NO_LIMIT).await {
            log(format!("cannot stop {unit}: {error}"));
        }
    }

    async fn has_processes(&self, resource: &Resource) -> bool {
        if let Resource::Unit(unit) = resource {
            return self.services(unit).values().any(|pids| !pids.is_empty());
        }
        let directory = self.directory(resource);
        let search = spawn_blocking(move || {
            directory.is_some_and(|directory| writers(&directory).next().is_some())
        });
        search.await.unwrap_or(true)
    }

    async fn lock_out(&self, resource: &Resource) {
        let result = match self.directory(resource) {
            Some(directory) => {
                log(format!(
                    "making {} read-only: the machine's lease has ended",
                    directory.display()
                ));
                // Make the subvolume read-only. Unlike an option of the mount, this also holds in
                // the namespaces of containers. Files that are open stay writable.
                let mut seal = command!("btrfs", "property", "set", "-ts", directory, "ro", "true");
                seal.run(NO_LIMIT).await.map(drop)
            }
            None => self.lock_out_unit(resource).await,
        };
        if let Err(error) = result {
            log(format!("cannot close {resource}: {error}"));
        }
    }

    async fn kill(&self, resource: &Resource) {
        let Resource::Unit(unit) = resource else {
            if let Some(task) = self.kill_writers(resource, Vec::new()) {
                // ignore a failure: the next round tries again
                let _ = task.await;
            }
            return;
        };
        let pids = self.services(unit).into_values().flatten();
        let killed = Vec::from_iter(pids.filter_map(|pid| send(Signal::SIGKILL, pid)));
        if !killed.is_empty() {
            log(format!(
                "{resource} exceeds its stop timeout without a lease, {:?}: killed {}",
                self.files.stop_time(resource),
                killed.join(", ")
            ));
        }
    }
}

/// Writes a line to the journal from another thread, because the journal may hang together with the
/// disk.
fn log(line: String) {
    spawn_blocking(move || writeln!(io::stderr(), "{line}"));
}
