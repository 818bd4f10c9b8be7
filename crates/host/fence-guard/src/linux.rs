//! The guard on a real machine. The loop in `watch` decides when to act, through the trait [`Host`].
//!
//! A *resource* is a fenced unit or a replicated volume. Its *grant* is the file with which fleetd
//! allows its use. For a volume, that is a link to its directory. For a unit, it is the *token*, an
//! environment file without which systemd runs none of the unit's commands.
//!
//! When the lease ends, a resource is either *paused*, and may continue later, or *revoked*. The
//! guard stops a revoked resource, locks new processes out, and kills the processes that are late.

mod pause;
mod podman_checks;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use os::command;
use os::program::{Command, NO_LIMIT, Run};
use os::task::spawn_blocking;
use systemd::Bus;
use tokio::task::JoinHandle;
use unitfile::UnitName;

use self::pause::Pauses;
use crate::writers::{is_stopped, send, writers};
use crate::{GuardFiles, Host, Resource};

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
    let host = Linux {
        files: files.clone(),
        bus,
        pauses: Pauses::default(),
    };
    crate::watch(files, Arc::new(host)).await;
    Ok(())
}

struct Linux {
    files: GuardFiles,
    bus: Bus,
    pauses: Pauses,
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
        systemd::processes_of(self.bus, |service| belongs_to(unit, service))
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

    /// The directory of a granted volume. `None` for a unit, whose grant is no link.
    fn directory(&self, volume: &Resource) -> Option<PathBuf> {
        fs::read_link(self.files.grant(volume)).ok()
    }

    /// Searches for the writers of a volume on another thread, and signals each as soon as it is
    /// found. Skips the processes of the `spared` units. Returns the other writers.
    fn signal_writers(
        &self,
        volume: &Resource,
        signal: Signal,
        spared: impl IntoIterator<Item = Resource>,
    ) -> JoinHandle<Vec<Pid>> {
        let (directory, bus) = (self.directory(volume), self.bus);
        let spared = Vec::from_iter(spared.into_iter().map(|unit| unit.to_string()));
        let is_spared = move |pid: &Pid| {
            let units =
                systemd::processes_of(bus, |service| spared.iter().any(|unit| unit == service));
            units.values().any(|pids| pids.contains(pid))
        };
        let verb = match signal {
            Signal::SIGSTOP => "paused",
            _ => "killed",
        };
        let (files, volume) = (self.files.clone(), volume.clone());
        spawn_blocking(move || {
            let Some(directory) = directory else {
                return Vec::new();
            };
            let signal_and_log = |pid| {
                if signal == Signal::SIGSTOP {
                    // do not note a process that is stopped already: the end of the pause continues
                    // every noted process
                    if is_stopped(pid) {
                        return Some(pid);
                    }
                    // ignore a failure: the process must not write in any case
                    let _ = files.note_stopped(&volume, pid.as_raw());
                }
                let (process, directory) = (send(signal, pid)?, directory.display());
                log(format!("{verb} {process}, which writes to {directory}"));
                Some(pid)
            };
            let writers = writers(&directory).filter(|pid| !is_spared(pid));
            writers.filter_map(signal_and_log).collect()
        })
    }
}

/// Whether a service is a unit, or runs in its context.
fn belongs_to(unit: &UnitName, service: &str) -> bool {
    // for web.service, these are fleet-exec-ID-web.service and fleet-health-web.service
    let command = || Some(service.strip_prefix("fleet-exec-")?.split_once('-')?.1);
    let health_check = service.strip_prefix("fleet-health-");
    [Some(service), health_check, command()].contains(&Some(unit.as_str()))
}

/// Makes a subvolume read-only, or writable. Unlike an option of the mount, this also holds in the
/// namespaces of containers. Files that are open stay writable.
async fn set_read_only(directory: &Path, is_read_only: bool) -> io::Result<()> {
    let value = is_read_only.to_string();
    let mut set = command!("btrfs", "property", "set", "-ts", directory, "ro", value);
    set.run(NO_LIMIT).await.map(drop)
}

#[async_trait]
impl Host for Linux {
    fn uptime(&self) -> Duration {
        os::time::boot_time()
    }

    async fn pause(&self, resource: &Resource) {
        match resource {
            Resource::Unit(unit) => self.pause_unit(unit),
            Resource::Volume(_) => self.pause_volume(resource).await,
        }
    }

    async fn keep_paused(&self, resource: &Resource) -> bool {
        match resource {
            Resource::Unit(unit) => self.keep_unit_paused(unit),
            Resource::Volume(_) => {
                self.keep_volume_paused(resource).await;
                true
            }
        }
    }

    async fn resume(&self, resource: &Resource) -> bool {
        let resumed = match resource {
            Resource::Unit(unit) => self.resume_unit(unit),
            Resource::Volume(_) => self.resume_volume(resource).await,
        };
        resumed
            .inspect_err(|error| log(format!("cannot resume {resource}: {error}")))
            .is_ok()
    }

    async fn stop(&self, resource: &Resource) {
        let Resource::Unit(unit) = resource else {
            // Kill all writers at once, except the revoked units, which get time to stop. The
            // search starts now because it must end within that time.
            self.signal_writers(resource, Signal::SIGKILL, self.files.revoked().into_keys());
            tokio::time::sleep(self.files.stop_time(resource)).await;
            return;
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
                let path = directory.display();
                log(format!("closing {path}: this machine has lost the volume"));
                set_read_only(&directory, true).await
            }
            None => self.lock_out_unit(resource).await,
        };
        if let Err(error) = result {
            log(format!("cannot close {resource}: {error}"));
        }
    }

    async fn kill(&self, resource: &Resource) {
        let Resource::Unit(unit) = resource else {
            let stopped = self.stopped_processes(resource);
            // ignore a failure: the next round tries again
            let _ = self.signal_writers(resource, Signal::SIGKILL, []).await;
            // wake the paused processes that have survived, such as the `sudo` of a killed writer
            self.continue_processes(resource, stopped);
            return;
        };
        let pids = self.services(unit).into_values().flatten();
        let killed = Vec::from_iter(pids.filter_map(|pid| send(Signal::SIGKILL, pid)));
        if killed.is_empty() {
            return;
        }
        let reason = if self.files.is_paused(resource) {
            "cannot continue after its pause".to_owned()
        } else {
            let stop_time = self.files.stop_time(resource);
            format!("exceeds its stop timeout without a lease, {stop_time:?}")
        };
        log(format!("{resource} {reason}: killed {}", killed.join(", ")));
    }
}

/// Writes a line to the journal from another thread, because the journal may hang together with the
/// disk.
fn log(line: String) {
    spawn_blocking(move || writeln!(io::stderr(), "{line}"));
}
