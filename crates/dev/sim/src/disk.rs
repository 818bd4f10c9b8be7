//! The files of a simulated machine.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use agent::Directories;
use unitfile::UnitName;

/// The directory that has all files of a machine.
#[derive(Debug)]
pub(crate) struct Disk(PathBuf);

/// The contents of files by their paths on the machine.
pub(crate) type Files = BTreeMap<String, String>;

impl Disk {
    pub(crate) fn new(root: PathBuf) -> Disk {
        Disk(root)
    }

    /// The directory with the disks of all machines.
    pub(crate) fn parent(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }

    pub(crate) fn directories(&self) -> Directories {
        Directories::in_directory(&self.0)
    }

    /// The `$FLEET_FENCING_TOKEN` that a unit gets, if it has one.
    pub(crate) fn fencing_token(&self, unit: &UnitName) -> Option<i64> {
        let directory = self.directories().runtime_units;
        let text = fs::read_to_string(directory.join(format!("{unit}.d/fleet-fence.env"))).ok()?;
        text.split_once('=')?.1.trim().parse().ok()
    }

    /// Empties what is below `/run` on a real machine.
    pub(crate) fn clear_runtime_directories(&self) -> io::Result<()> {
        let Directories {
            marks,
            runtime_units,
            credentials,
            addresses,
            ..
        } = self.directories();
        [marks, runtime_units, credentials, addresses]
            .iter()
            .try_for_each(|directory| unless_missing(fs::remove_dir_all(directory)))
    }

    /// Creates or removes a file in the directory that units name as `%S`.
    pub(crate) fn set_state_file(&self, name: &str, exists: bool) -> io::Result<()> {
        let directory = self.0.join("state");
        if !exists {
            return unless_missing(fs::remove_file(directory.join(name)));
        }
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(name), "")
    }

    /// Reads all files and empty directories, without the grants of addresses and the files of the
    /// guard, which fleetd renews with the lease.
    pub(crate) fn files(&self) -> Files {
        let (mut files, mut open) = (Files::new(), vec![self.0.clone()]);
        let addresses = self.directories().addresses;
        while let Some(path) = open.pop() {
            let entries = fs::read_dir(&path).into_iter().flatten().flatten();
            let entries = Vec::from_iter(entries.map(|entry| entry.path()));
            if entries.is_empty() {
                let content = fs::read_to_string(&path).unwrap_or_default();
                files.insert(
                    self.on_machine(&path.to_string_lossy()),
                    self.on_machine(&content),
                );
            }
            open.extend(
                entries
                    .into_iter()
                    .filter(|entry| *entry != addresses && !entry.ends_with(".fleet-fence")),
            );
        }
        files
    }

    /// Removes the place of the disk from a text, so that it is the same in each run.
    fn on_machine(&self, text: &str) -> String {
        text.replace(&*Path::to_string_lossy(&self.0), "")
    }
}

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
