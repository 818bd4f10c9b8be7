//! Control groups: the lab uses them to find, freeze and kill all of its processes.
//!
//! The operations need cgroup v2 (`cgroup.kill`, `cgroup.freeze`). If the host also mounts the
//! `name=systemd` hierarchy of v1, each machine needs a group there as well, because systemd-nspawn
//! reads its own group from it.

use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::{Process, wait_for};

/// The control group of programs that run outside of the machines.
pub(crate) const PROGRAMS: &str = "programs";

/// The group `flotilla-lab/LAB/NAME`.
#[derive(Debug, Clone)]
pub(crate) struct Cgroup {
    relative_path: PathBuf,
}

impl Cgroup {
    /// Creates the parent group of a lab.
    pub(crate) fn create_for_lab(lab: &str) -> Result<()> {
        hierarchies()
            .map(|top| top.join("flotilla-lab").join(lab))
            .try_for_each(|path| {
                fs::create_dir_all(&path)
                    .with_context(|| format!("making control group {}", path.display()))
            })
    }

    /// The processor time that all processes of a lab have used, including those that have ended.
    pub(crate) fn time_of_lab(lab: &str) -> Option<Duration> {
        let statistics = fs::read_to_string(Cgroup::of(lab, "").path().join("cpu.stat")).ok()?;
        let mut lines = statistics.lines();
        let micros = lines.find_map(|line| line.strip_prefix("usage_usec "))?;
        micros.parse().ok().map(Duration::from_micros)
    }

    /// A group of a lab, which may not exist yet.
    pub(crate) fn of(lab: &str, name: &str) -> Cgroup {
        Cgroup {
            relative_path: Path::new("flotilla-lab").join(lab).join(name),
        }
    }

    /// A command that moves its process to the group before it executes `program`.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        const ENTER: &str = r#"
            while [ "$1" != -- ]; do echo $$ >"$1/cgroup.procs" || exit 125; shift; done
            shift; exec "$@""#;
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", ENTER, "enter"])
            .args(self.directories());
        command.arg("--").arg(program);
        command
    }

    /// Creates the group if it does not exist. Fails if the lab has been removed.
    pub(crate) fn create(&self) -> Result<()> {
        self.directories()
            .try_for_each(|path| match fs::create_dir(&path) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
                made => made.with_context(|| format!("making control group {}", path.display())),
            })
    }

    /// The directories of the group, one per hierarchy.
    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        hierarchies().map(|top| top.join(&self.relative_path))
    }

    /// Kills all processes (SIGKILL) and waits for their end.
    pub(crate) fn kill(&self) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        self.write("cgroup.kill", "1")?;
        self.wait_empty(Duration::from_secs(10))
    }

    /// Waits until the last process has ended.
    pub(crate) fn wait_empty(&self, limit: Duration) -> Result<()> {
        let what = format!("the processes of {} to end", self.relative_path.display());
        wait_for(&what, limit, || {
            if self.is_empty() {
                Ok(())
            } else {
                Err(self.describe())
            }
        })
    }

    /// Whether the group and its subgroups have no processes.
    pub(crate) fn is_empty(&self) -> bool {
        let events = fs::read_to_string(self.path().join("cgroup.events")).unwrap_or_default();
        !events.lines().any(|line| line == "populated 1")
    }

    /// Suspends or resumes all processes, and waits until this has happened.
    pub(crate) fn freeze(&self, frozen: bool) -> Result<()> {
        let value = u8::from(frozen);
        self.write("cgroup.freeze", &value.to_string())?;
        let what = format!("{} to be frozen: {frozen}", self.relative_path.display());
        wait_for(&what, Duration::from_secs(10), || {
            let events = fs::read_to_string(self.path().join("cgroup.events")).unwrap_or_default();
            if events.lines().any(|line| line == format!("frozen {value}")) {
                Ok(())
            } else {
                Err(events)
            }
        })
    }

    /// All processes of the group and its subgroups.
    pub(crate) fn processes(&self) -> Vec<Process> {
        let mut found = Vec::new();
        collect(&self.path(), &mut found);
        found
    }

    fn describe(&self) -> String {
        let list = self.processes();
        let names: Vec<_> = list.iter().filter_map(Process::program).collect();
        format!("{} processes ({})", names.len(), names.join(", "))
    }

    fn write(&self, file: &str, value: &str) -> Result<()> {
        let path = self.path().join(file);
        fs::write(&path, value).with_context(|| format!("writing {value} to {}", path.display()))
    }

    fn path(&self) -> PathBuf {
        unified().join(&self.relative_path)
    }
}

fn collect(group: &Path, found: &mut Vec<Process>) {
    let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    found.extend(
        members
            .lines()
            .filter_map(|line| Process::of(line.parse().ok()?)),
    );
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect(&entry.path(), found);
        }
    }
}

/// The mount point of cgroup v2: alone, or next to v1.
fn unified() -> PathBuf {
    let beside = Path::new("/sys/fs/cgroup/unified");
    if beside.exists() {
        beside.into()
    } else {
        "/sys/fs/cgroup".into()
    }
}

fn hierarchies() -> impl Iterator<Item = PathBuf> {
    let old = Path::new("/sys/fs/cgroup/systemd");
    std::iter::once(unified()).chain(old.exists().then(|| old.into()))
}
