//! The part of the last schedule that this machine follows when it boots alone, kept on its disk.
//!
//! The file holds the global and sticky units that were launched here, with their unit files: an orderly
//! shutdown removes those. Only root can write it. Damaged entries are ignored, and nothing else depends
//! on the file.
//!
//! A machine boots *alone* if it cannot reach the cluster's records. It can safely start only the
//! units that no other machine takes over: global units, and those with `Sticky=yes`.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent_plan::Version;
use model::MachineId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;
use unitfile::{Hash, UnitFile, UnitName};

use crate::blocking::run_blocking;
use crate::failure::with_causes;
use crate::unit_files::{Directories, FileError, OrFileError, UnitFiles};

/// Shortest time between two writes.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The [units to start alone](agent_plan::Machine::units_to_start_alone); none before the schedule is
/// confirmed.
pub(crate) type UnitsToSave = Option<BTreeMap<UnitName, Option<Arc<Version>>>>;

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastSchedule {
    /// The machine that the schedule is for.
    machine: String,
    units: BTreeMap<String, SavedFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SavedFile {
    hash: String,
    text: String,
}

impl SavedFile {
    /// Returns `None` if the entry is damaged.
    fn decode(&self) -> Option<UnitFile> {
        let is_intact = Hash::of(&self.text).to_string() == self.hash;
        let file = is_intact.then(|| UnitFile::from_canonical(&self.text));
        file?.ok()
    }
}

/// Saves the schedule whenever `assigned` changes. Never returns.
pub(crate) async fn keep_last_schedule(
    files: &Arc<UnitFiles>,
    machine: MachineId,
    mut assigned: watch::Receiver<UnitsToSave>,
) {
    let mut saved = LastSchedule::read(&files.directories, &machine);
    let mut is_failing = false;
    while assigned.changed().await.is_ok() {
        let units = assigned.borrow_and_update().clone().unwrap_or_default();
        let (files, previous, machine) = (Arc::clone(files), saved.clone(), machine.clone());
        let written = run_blocking(move || {
            let schedule = previous.updated(&machine, units);
            if schedule != previous {
                schedule.write(&files.directories)?;
            }
            Ok::<_, FileError>(schedule)
        });
        let error = match written.await {
            Ok(Ok(schedule)) => {
                saved = schedule;
                None
            }
            Ok(Err(error)) => Some(with_causes(&error)),
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = &error {
            if !is_failing {
                tracing::warn!(%error, "cannot save the schedule");
            }
            // try again, or a boot without the cluster would start units that are long gone
            assigned.mark_changed();
        }
        is_failing = error.is_some();
        sleep(SAVE_INTERVAL).await;
    }
    std::future::pending().await
}

impl LastSchedule {
    /// Reads the schedule that an earlier agent has saved. It is empty if that was for another machine.
    pub(crate) fn read(directories: &Directories, machine: &MachineId) -> LastSchedule {
        let path = path(directories);
        let content = match read_private(&path) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Self::default(),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "ignoring the saved schedule");
                return Self::default();
            }
        };
        match serde_json::from_slice::<LastSchedule>(&content) {
            Ok(schedule) if schedule.machine == machine.as_str() => schedule,
            Ok(_) => Self::default(),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "ignoring a damaged schedule");
                Self::default()
            }
        }
    }

    /// Returns the versions of the units, without damaged ones.
    pub(crate) fn versions(&self) -> Vec<Arc<Version>> {
        let decode = |(name, saved): (&String, &SavedFile)| {
            let decoded = UnitName::parse(name).ok().zip(saved.decode());
            if decoded.is_none() {
                tracing::warn!(
                    unit = name,
                    "ignoring a damaged entry of the saved schedule"
                );
            }
            decoded.map(|(name, file)| Version::new(&name, file.hash(), Arc::new(file)))
        };
        self.units.iter().filter_map(decode).collect()
    }

    /// Returns a schedule with exactly these `units`. A unit keeps its saved file if its new
    /// version has not started yet (`None`), or was edited by hand.
    fn updated(
        &self,
        machine: &MachineId,
        units: BTreeMap<UnitName, Option<Arc<Version>>>,
    ) -> Self {
        let entry = |(name, version): (UnitName, Option<Arc<Version>>)| {
            let present = version
                .filter(|version| !version.is_edited())
                .map(|version| SavedFile {
                    hash: version.hash.to_string(),
                    text: version.file.to_string(),
                });
            let file = present.or_else(|| self.units.get(name.as_str()).cloned())?;
            Some((name.to_string(), file))
        };
        LastSchedule {
            machine: machine.to_string(),
            units: units.into_iter().filter_map(entry).collect(),
        }
    }

    /// Replaces the file. It is on the disk when this returns.
    fn write(&self, directories: &Directories) -> Result<(), FileError> {
        let path = path(directories);
        let replace = || os::file::replace_durably(&path, serde_json::to_vec(self)?, 0o600);
        replace().or_file_error("write", &path)
    }
}

fn path(directories: &Directories) -> PathBuf {
    directories.receipts.join(".fleet-schedule")
}

/// Reads a file that only its owner can write: its content is run as root.
fn read_private(path: &Path) -> io::Result<Vec<u8>> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & 0o022 != 0 {
        let problem = format!("other users can write it (mode {:o})", mode & 0o777);
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, problem));
    }
    fs::read(path)
}
