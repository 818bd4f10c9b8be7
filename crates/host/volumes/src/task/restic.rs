//! The restic repository with the backups of one unit. Works with restic 0.14 to 0.18.

mod failure;
mod process;
pub(super) mod snapshots;

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Stdio};
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use model::MachineId;
use os::command;
use os::program::Command;
use serde::{Deserialize, Serialize};

use self::failure::Failure;
pub(super) use self::failure::Kind;
use self::process::Finished;
use super::command::{create_directory, sync};
use super::connect;
use crate::protocol::Session;

/// Where a machine keeps the repositories of other machines' units.
const DIRECTORY: &str = "/var/lib/fleet-backups";

/// The repository that shows whether a target is there, and whether a key opens it. No unit has this name.
pub(crate) const TEST_REPOSITORY: &str = "fleet";

/// restic's cache, which also has the temporary directories of exports.
pub(super) const CACHE: &str = "/var/cache/fleet-backups";

/// How long a repository may take to answer a small request.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);

/// How often a second restic checks that the repository still answers while the first is idle.
const PROBE_INTERVAL: Duration = Duration::from_secs(6);

/// How long restic may be idle although the repository answers, as when a dump hangs.
const IDLE_LIMIT: Duration = Duration::from_secs(3600);

/// Where distributions have OpenSSH's sftp-server.
const SFTP_SERVERS: [&str; 6] = [
    "/usr/lib/openssh",
    "/usr/libexec/openssh",
    "/usr/lib/ssh",
    "/usr/libexec/ssh",
    "/usr/lib/misc",
    "/usr/lib64/misc",
];

/// A repository, and what opens it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Repository {
    pub(crate) location: Location,
    /// The name of its directory.
    pub(crate) name: String,
    pub(crate) key: String,
    /// The cluster's earlier keys, one of which may open it instead.
    pub(crate) former_keys: Vec<String>,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Where repositories are.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Location {
    /// On this machine.
    Here,
    /// On another machine.
    Machine(MachineId),
    /// At the backup target.
    Outside(Target),
}

/// The way to a backup target.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Target {
    /// The location in restic's syntax.
    pub(crate) base: String,
    pub(crate) environment: BTreeMap<String, String>,
    /// The certificate of the server's CA in PEM; empty to trust the machine's authorities.
    pub(crate) ca: String,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Here => f.write_str(DIRECTORY),
            Location::Machine(machine) => write!(f, "machine {}", machine.short()),
            Location::Outside(_) => f.write_str("the backup target"),
        }
    }
}

/// A snapshot that restic has made.
pub(super) struct Stored {
    pub(super) id: String,
    /// The bytes that the repository lacked, before compression.
    pub(super) added: u64,
    unread: Option<Failure>,
}

impl Stored {
    /// Returns the ID, unless the snapshot lacks files.
    pub(super) fn whole(self) -> Result<String> {
        self.unread
            .map_or(Ok(self.id), |failure| Err(failure.into()))
    }
}

impl Repository {
    fn command(&self, arguments: &[&str]) -> Result<Command> {
        let mut restic = command!("restic", "--cache-dir", CACHE, "--cleanup-cache");
        let base = match &self.location {
            Location::Here => {
                create_directory(DIRECTORY.as_ref(), 0o700)?;
                DIRECTORY.to_owned()
            }
            Location::Machine(machine) => {
                let shell = connect::remote_shell(&mut restic, machine, &Session::Backups)?;
                restic.arg(format!("--option=sftp.command={shell}"));
                format!("sftp:{}:{DIRECTORY}", machine.short())
            }
            Location::Outside(target) => {
                restic.envs(&target.environment);
                if !target.ca.is_empty() {
                    restic.arg("--cacert").arg(ca_file(&target.ca)?);
                }
                let base = target.base.trim_end_matches('/');
                if target.base.starts_with('/') {
                    restic.current_dir(self.hold_directory(base)?);
                    "local:.".to_owned()
                } else {
                    base.to_owned()
                }
            }
        };
        restic.env("RESTIC_REPOSITORY", format!("{base}/{}", self.name));
        restic.env("RESTIC_PASSWORD", &self.key).args(arguments);
        Ok(restic)
    }

    /// Opens the directory of the task's target, and returns a path that stays on its file system. With
    /// the plain path, restic would continue on the machine's own disk when a mount vanishes.
    fn hold_directory(&self, base: &str) -> Result<PathBuf> {
        static HELD: OnceLock<File> = OnceLock::new();
        let path_of =
            |directory: &File| PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
        if let Some(held) = HELD.get() {
            return Ok(path_of(held));
        }
        // the test repository shows that the target is mounted, and is not just an empty mount
        // point
        let proof = if self.name == TEST_REPOSITORY {
            ""
        } else {
            TEST_REPOSITORY
        };
        let ((sender, opened), path) = (mpsc::channel(), format!("{base}/"));
        // open it in a thread, because a network file system may hang
        std::thread::spawn(move || {
            sender.send(
                File::open(path)
                    .ok()
                    .filter(|directory| path_of(directory).join(proof).is_dir()),
            )
        });
        match opened.recv_timeout(ANSWER_LIMIT) {
            Ok(Some(directory)) => Ok(path_of(HELD.get_or_init(|| directory))),
            Ok(None) => bail!("this machine does not have {base}/{proof}; is it mounted?"),
            Err(_) => bail!("{base} does not answer"),
        }
    }

    /// Fails if the repository lacks a snapshot. In a directory, that takes no run of restic.
    pub(super) fn find(&self, id: &str) -> Result<()> {
        let is_in = |base: &Path| base.join(&self.name).join("snapshots").join(id).is_file();
        let is_found = match &self.location {
            Location::Here => is_in(DIRECTORY.as_ref()),
            Location::Outside(target) if target.base.starts_with('/') => {
                os::program::find("restic")?;
                is_in(&self.hold_directory(target.base.trim_end_matches('/'))?)
            }
            _ => self
                .list()?
                .unwrap_or_default()
                .backups()
                .iter()
                .any(|backup| backup.id == id),
        };
        ensure!(is_found, "it is not at {}", self.location);
        Ok(())
    }

    /// Runs a command that reads little, and takes no lock.
    fn ask(&self, arguments: &[&str]) -> Result<Finished<String>> {
        self.answer(self.command(arguments)?.arg("--no-lock"))
    }

    fn answer(&self, command: &mut Command) -> Result<Finished<String>> {
        process::run(command, read_text, |idle| {
            let limit = ANSWER_LIMIT.as_secs();
            ensure!(
                idle < ANSWER_LIMIT,
                "{} has not answered for {limit} s",
                self.location
            );
            Ok(())
        })
    }

    /// Runs a command of any duration, and returns its output.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<Finished<String>> {
        self.run_with(arguments, read_text, &|| Ok(()))
    }

    /// Runs a command as long as `proceed` succeeds, and once more if a stale lock was in its way.
    pub(super) fn run_with<T: Send + 'static>(
        &self,
        arguments: &[&str],
        read: fn(ChildStdout) -> io::Result<T>,
        proceed: &dyn Fn() -> Result<()>,
    ) -> Result<Finished<T>> {
        let attempt = || {
            let (mut command, mut probed) = (self.command(arguments)?, Instant::now());
            if arguments.contains(&"--stdin") {
                command.stdin(Stdio::inherit());
            }
            process::run(&mut command, read, |idle| {
                ensure!(idle < IDLE_LIMIT, "restic has had no data for an hour");
                // probe less often the longer restic is idle: at first every 6 s, then after a
                // quarter of the idle time
                if idle.min(probed.elapsed()) > PROBE_INTERVAL.max(idle / 4) {
                    self.probe()?;
                    probed = Instant::now();
                }
                proceed()
            })
        };
        let result = attempt();
        let failure = result.as_ref().err().and_then(|error| error.downcast_ref());
        match failure.and_then(Failure::lock_holder) {
            Some((pid, host)) if !is_running_restic(pid, host) => {
                // removes the locks of ended processes, and those that were not renewed for 30 minutes
                self.answer(&mut self.command(&["unlock"])?)?;
                attempt()
            }
            _ => result,
        }
    }

    fn probe(&self) -> Result<()> {
        match self.ask(&["cat", "config"]) {
            // a missing repository is an answer too: `init` may be running
            result if Kind::of(&result) == Some(Kind::NoRepository) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Runs `restic backup`.
    pub(super) fn store(
        &self,
        options: &[String],
        proceed: &dyn Fn() -> Result<()>,
    ) -> Result<Stored> {
        let mut arguments = vec!["backup", "--json", "--quiet", "--host=fleet"];
        arguments.extend(options.iter().map(String::as_str));
        let Finished { output, unread, .. } = self.run_with(&arguments, read_text, proceed)?;
        let summary = output.lines().rev().find_map(|line| {
            let message: serde_json::Value = serde_json::from_str(line).ok()?;
            let added = message["data_added"].as_u64().unwrap_or(0);
            Some((message["snapshot_id"].as_str()?.to_owned(), added))
        });
        let (id, added) = summary.context("restic has stored no snapshot")?;
        Ok(Stored { id, added, unread })
    }

    /// Adds the present key to a repository that a former key opens. Returns false if no former key
    /// opens it.
    fn add_key(&self) -> Result<bool> {
        for former in &self.former_keys {
            let (input, mut writer) = io::pipe()?;
            let key = self.key.clone();
            std::thread::spawn(move || writer.write_all(key.as_bytes()));
            let mut add = self.command(&["key", "add", "--new-password-file=/dev/stdin"])?;
            let added = self.answer(add.env("RESTIC_PASSWORD", former).stdin(input));
            if Kind::of(&added) != Some(Kind::WrongKey) {
                return added.map(|_| true);
            }
        }
        Ok(false)
    }
}

fn read_text(mut output: ChildStdout) -> io::Result<String> {
    let mut bytes = Vec::new();
    output.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Whether the holder of a lock is a restic that still exists on this machine. Its lock must stay
/// even if it looks stale, because a suspended process does not renew it.
fn is_running_restic(pid: u32, host: &str) -> bool {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    read("/proc/sys/kernel/hostname").trim() == host
        && read(&format!("/proc/{pid}/cmdline")).contains("restic")
}

fn ca_file(pem: &str) -> Result<PathBuf> {
    let path = Path::new(crate::TASK_DIRECTORY).join(format!("{}.pem", unitfile::Hash::of(pem)));
    let new = path.with_extension(std::process::id().to_string());
    fs::write(&new, pem).and_then(|()| fs::rename(&new, &path))?;
    Ok(path)
}

/// Serves [`Session::Backups`].
pub(super) fn keep_backups() -> Result<()> {
    create_directory(DIRECTORY.as_ref(), 0o700)?;
    let mut servers = SFTP_SERVERS
        .iter()
        .map(|directory| Path::new(directory).join("sftp-server"));
    let server = servers.find(|path| path.exists());
    connect::hand_over(&mut Command::new(
        server.context("OpenSSH's sftp-server is not installed")?,
    ))
}

/// Serves [`Session::SyncBackups`].
pub(super) fn sync_backups() -> Result<()> {
    sync(DIRECTORY.as_ref())?;
    connect::accept().map(drop)
}
