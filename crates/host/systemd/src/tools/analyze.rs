//! Checks unit files with `systemd-analyze verify`.
//!
//! The files may come from anyone who can read the cluster's units. Therefore the program runs as a
//! transient service of systemd, as a user without any rights, without a network, and with limits.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join_all;
use os::program::{END_OF_STEP, Step, Task};
use tempfile::TempDir;
use unitfile::UnitName;

use super::Tools;

/// The settings of the transient service.
const PROPERTIES: [&str; 16] = [
    "ProtectSystem=strict",
    "ProtectHome=yes",
    "PrivateDevices=yes",
    "PrivateNetwork=yes",
    "PrivateTmp=yes",
    "ProtectProc=invisible",
    "ProtectKernelTunables=yes",
    "ProtectControlGroups=yes",
    "RestrictNamespaces=yes",
    "CapabilityBoundingSet=",
    "SystemCallFilter=@system-service",
    "MemoryMax=512M",
    "TasksMax=16",
    // a client waits for three seconds by default
    "RuntimeMaxSec=10",
    "TimeoutStopSec=1",
    "LogLevelMax=warning",
];

const ENVIRONMENT: [&str; 5] = [
    "SYSTEMD_LOG_TARGET=console-prefixed",
    "SYSTEMD_LOG_COLOR=0",
    "LC_ALL=C.UTF-8",
    // for `%h` and `%s`: without libnss-systemd, a dynamic user has no entry to look up
    "HOME=/root",
    "SHELL=/bin/sh",
];

/// Includes the time until systemd has started the service.
const TIMEOUT: Duration = Duration::from_secs(100);

/// The time of one run grows with the square of its units: 7 s for 2,000, and 0.2 s for 200.
const UNITS_PER_RUN: usize = 150;

const VERIFY: [&str; 3] = ["systemd-analyze", "verify", "--man=no"];

/// The maximum size of the output.
const MAX_BYTES: u64 = 1024 * 1024;

impl Tools {
    /// Checks units. `files` are their files and drop-ins, by their paths below a directory of
    /// systemd. Returns one message per line, which begins with the priority in angle brackets.
    ///
    /// # Errors
    /// The machine cannot run the program, or it does not end in time.
    #[boxed::future]
    pub async fn verify(
        &self,
        units: &[UnitName],
        files: &BTreeMap<String, String>,
    ) -> io::Result<String> {
        let Some(runtime_directory) = &self.runtime_directory else {
            return Err(io::Error::other("fleetd runs in a session of a user"));
        };
        let directory = write_files(runtime_directory, files)?;
        let prefix = format!("{}/", directory.path().display());
        let paths = Vec::from_iter(units.iter().map(|unit| format!("{prefix}{unit}")));
        let runs = Vec::from_iter(paths.chunks(UNITS_PER_RUN));
        // split the runs between two services: a client is waiting, and systemd-analyze uses only
        // one processor
        let halves = runs.chunks(runs.len().div_ceil(2).max(1));
        let outputs = try_join_all(halves.map(Self::verify_in_service)).await?;
        Ok(outputs.concat().replace(&prefix, ""))
    }

    /// Runs the program once for each list of paths.
    async fn verify_in_service(runs: &[&[String]]) -> io::Result<String> {
        let step = |paths: &&[String]| Step {
            line: [&VERIFY.map(str::to_owned), *paths].concat(),
            ..Step::default()
        };
        let steps = Vec::from_iter(runs.iter().map(step));
        let mut process = Task::each("Check unit files for fleetctl", steps)
            .unprivileged()
            .properties(PROPERTIES)
            .options(ENVIRONMENT.map(|it| format!("--setenv={it}")))
            .start()?;
        process.max_output = MAX_BYTES;
        let ended = process.wait(TIMEOUT).await?;
        if ended.status.success() && ended.output.matches(END_OF_STEP).count() == runs.len() {
            Ok(ended.output.replace(END_OF_STEP, ""))
        } else if ended.errors.is_empty() {
            Err(io::Error::other("systemd-analyze did not end in time"))
        } else {
            Err(io::Error::other(ended.message()))
        }
    }
}

/// Writes the files to a new directory, which is removed when it is dropped.
fn write_files(parent: &Path, files: &BTreeMap<String, String>) -> io::Result<TempDir> {
    let directory = tempfile::Builder::new()
        .prefix("check-")
        .tempdir_in(parent)?;
    // the program runs as another user; it could also read the files in systemd's own directories
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755))?;
    for (path, text) in files {
        let path = directory.path().join(path);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(path, text)?;
    }
    Ok(directory)
}
