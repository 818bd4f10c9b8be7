//! The restic repository with the backups of one unit.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use api_types::v2::VolumeBackup;
use model::MachineId;
use serde::{Deserialize, Serialize};

use super::command::{command, create_directory, output, sync};
use super::connect;
use crate::sessions::Session;

/// Where a machine keeps the repositories of other machines' units.
const DIRECTORY: &str = "/var/lib/fleet-backups";

/// The repository that shows whether a target is there, and whether a key opens it. No unit has this name.
pub(crate) const TEST_REPOSITORY: &str = "fleet";

/// Only a snapshot with this tag is a backup. Others were taken while files changed.
const COMPLETE: &str = "complete";

const KEEP: [&str; 5] = [
    "--keep-last=10",
    "--keep-hourly=24",
    "--keep-daily=14",
    "--keep-weekly=8",
    "--keep-monthly=12",
];

/// Where distributions have OpenSSH's sftp-server.
const SFTP_SERVERS: [&str; 4] = [
    "/usr/lib/openssh",
    "/usr/libexec/openssh",
    "/usr/lib/ssh",
    "/usr/libexec/ssh",
];

/// A repository, and what opens it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Repository {
    pub(crate) location: Location,
    /// The name of its directory.
    pub(crate) name: String,
    pub(crate) key: String,
}

impl std::fmt::Debug for Repository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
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
    /// At a location in restic's syntax, with these variables.
    Outside(String, BTreeMap<String, String>),
}

/// A snapshot as restic lists it.
#[derive(Deserialize)]
pub(super) struct ResticSnapshot {
    pub(super) id: String,
    /// The ID before it was tagged.
    pub(super) original: Option<String>,
    pub(super) paths: Vec<String>,
    time: String,
    tags: Option<Vec<String>>,
}

impl ResticSnapshot {
    fn is_complete(&self) -> bool {
        self.tags.iter().flatten().any(|it| it == COMPLETE)
    }

    fn time(&self) -> jiff::Timestamp {
        self.time.parse().unwrap_or_default()
    }
}

impl Repository {
    /// The command of restic for this repository.
    pub(super) fn restic(&self, arguments: &[&str]) -> Result<Command> {
        let mut restic = command!(
            "restic",
            "--cache-dir=/var/cache/fleet-backups",
            "--cleanup-cache"
        );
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
            Location::Outside(base, environment) => {
                // restic would create a new repository, on the machine's own disk
                let proof = if self.name == TEST_REPOSITORY {
                    ""
                } else {
                    TEST_REPOSITORY
                };
                let is_there = !base.starts_with('/') || Path::new(base).join(proof).is_dir();
                ensure!(
                    is_there,
                    "this machine does not have {base}/{proof}; is it mounted?"
                );
                restic.envs(environment);
                base.trim_end_matches('/').to_owned()
            }
        };
        restic.env("RESTIC_REPOSITORY", format!("{base}/{}", self.name));
        restic.env("RESTIC_PASSWORD", &self.key).args(arguments);
        Ok(restic)
    }

    /// Runs restic, once more if a process that has ended has left its lock.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<String> {
        match output(&mut self.restic(arguments)?) {
            Err(error) if error.to_string().contains("already locked") => {
                // restic takes half an hour to give up the backup of a machine that has lost its power
                let is_shared = !error.to_string().contains("exclusively");
                output(
                    self.restic(&["unlock"])?
                        .args(is_shared.then_some("--remove-all")),
                )?;
                output(&mut self.restic(arguments)?)
            }
            result => result,
        }
    }

    /// All snapshots, the oldest first; none if the repository does not exist.
    pub(super) fn snapshots(&self) -> Result<Option<Vec<ResticSnapshot>>> {
        const MISSING: [&str; 3] = ["does not exist", "no such file", "not found"];
        let is_missing = |text: String| {
            text.contains("config file")
                && MISSING.iter().any(|it| text.to_lowercase().contains(it))
        };
        match self.run(&["snapshots", "--json", "--no-lock"]) {
            Ok(list) => {
                let all: Option<Vec<ResticSnapshot>> = serde_json::from_str(&list)?;
                let mut all = all.unwrap_or_default();
                all.sort_by_key(ResticSnapshot::time);
                Ok(Some(all))
            }
            Err(error) if is_missing(error.to_string()) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates the repository unless it exists. Returns the ID of its latest snapshot.
    pub(super) fn open(&self) -> Result<Option<String>> {
        match self.snapshots()? {
            Some(mut all) => Ok(all.pop().map(|it| it.id)),
            None => self.run(&["init"]).map(|_| None),
        }
    }

    /// The backups, the oldest first.
    pub(super) fn backups(&self) -> Result<Vec<VolumeBackup>> {
        let complete = self
            .snapshots()?
            .into_iter()
            .flatten()
            .filter(ResticSnapshot::is_complete);
        let backups = complete.map(|it| VolumeBackup {
            time: it.time().as_second().try_into().unwrap_or(0),
            id: it.id,
            machine_id: String::new(),
            paths: it.paths,
        });
        Ok(backups.collect())
    }

    /// Makes a backup of a snapshot, and returns when it is on the disk.
    pub(super) fn complete(&self, snapshot: &str) -> Result<()> {
        self.run(&["tag", "--add", COMPLETE, snapshot])?;
        match &self.location {
            Location::Machine(machine) => connect::open(machine, &Session::SyncBackups).map(drop),
            Location::Here | Location::Outside(..) => Ok(()),
        }
    }

    /// Forgets the snapshots that are no backups, and thins out the others.
    pub(super) fn thin(&self, must_prune: bool) -> Result<()> {
        let all = self.snapshots()?.unwrap_or_default();
        let incomplete =
            Vec::from_iter(all.iter().filter(|it| !it.is_complete()).map(|it| &*it.id));
        if !incomplete.is_empty() {
            self.run(&[&["forget"], &incomplete[..]].concat())?;
        }
        if all.len() - incomplete.len() > 1 {
            self.run(&[&["forget", "--group-by=", "--tag", COMPLETE], &KEEP[..]].concat())?;
        }
        if must_prune {
            self.run(&["prune"])?;
        }
        Ok(())
    }
}

/// Reads the ID of the new snapshot from the output of `restic backup --json`.
pub(super) fn stored_snapshot(output: &str) -> Result<String> {
    let mut messages = output
        .lines()
        .rev()
        .filter_map(|it| serde_json::from_str::<serde_json::Value>(it).ok());
    let id = messages.find_map(|it| Some(it.get("snapshot_id")?.as_str()?.to_owned()));
    id.context("restic has stored no snapshot")
}

/// Serves [`Session::Backups`].
pub(super) fn keep_backups() -> Result<()> {
    create_directory(DIRECTORY.as_ref(), 0o700)?;
    let mut servers = SFTP_SERVERS
        .iter()
        .map(|it| Path::new(it).join("sftp-server"));
    let server = servers.find(|it| it.exists());
    connect::hand_over(&mut Command::new(
        server.context("OpenSSH's sftp-server is not installed")?,
    ))
}

/// Serves [`Session::SyncBackups`].
pub(super) fn sync_backups() -> Result<()> {
    sync(DIRECTORY.as_ref())?;
    connect::accept().map(drop)
}
