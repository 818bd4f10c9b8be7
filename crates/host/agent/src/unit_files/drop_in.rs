//! The files that fleetd adds to the drop-in directories of units.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use unitfile::{UnitName, drop_in_targets};

use super::{FileError, OrFileError, UnitFiles, create_directory, remove_file, write_if_changed};

/// The name of such a file, and how long it lasts.
#[derive(Debug, Clone, Copy)]
pub(super) enum DropIn {
    /// Lasts as long as systemd finds the unit file.
    Lasting(&'static str),
    /// Disappears at a reboot.
    Runtime(&'static str),
}

impl UnitFiles {
    pub(super) fn drop_in_path(&self, unit: &UnitName, drop_in: DropIn) -> PathBuf {
        let (directory, name) = match drop_in {
            DropIn::Lasting(name) => (&self.lasting_drop_ins, name),
            DropIn::Runtime(name) => (&self.directories.runtime_units, name),
        };
        directory.join(format!("{unit}.d/{name}"))
    }

    /// Writes a drop-in, and creates its directory. Returns whether the file has changed.
    pub(super) fn write_drop_in(
        &self,
        unit: &UnitName,
        drop_in: DropIn,
        text: &str,
    ) -> Result<bool, FileError> {
        let path = self.drop_in_path(unit, drop_in);
        create_directory(path.parent().unwrap_or(&path), 0o755)?;
        write_if_changed(&path, text)
    }

    /// Whether a drop-in of a unit has `After=` or `Before=`, whoever has written it.
    pub(crate) fn has_order_in_drop_in(&self, unit: &UnitName) -> bool {
        self.drop_in_texts(unit)
            .any(|text| text.contains("After") || text.contains("Before"))
    }

    /// The drop-ins of a unit in the directories that fleetd and `systemctl edit` write to.
    pub(super) fn drop_in_texts(&self, unit: &UnitName) -> impl Iterator<Item = String> {
        let roots = [&self.lasting_drop_ins, &self.directories.runtime_units];
        let targets = drop_in_targets(unit).into_iter();
        let directories =
            targets.flat_map(move |it| roots.map(|root| root.join(format!("{it}.d"))));
        let files = directories.flat_map(os::file::entries);
        files.filter_map(|file| fs::read_to_string(file.path()).ok())
    }

    /// Makes systemd look for new drop-in directories when it next loads a unit. It does so if the time of
    /// a directory with units differs, but the kernel gives changes within one tick the same time.
    pub(crate) fn announce_drop_ins(&self) -> io::Result<()> {
        fs::File::open(&self.directories.runtime_units)?.set_modified(SystemTime::now())
    }

    /// Removes a drop-in, and its directory if that becomes empty. Returns whether the file
    /// existed.
    pub(super) fn remove_drop_in(
        &self,
        unit: &UnitName,
        drop_in: DropIn,
    ) -> Result<bool, FileError> {
        let path = self.drop_in_path(unit, drop_in);
        if !path.exists() {
            return Ok(false);
        }
        remove_file(&path)?;
        remove_empty_directory(path.parent().unwrap_or(&path)).map(|()| true)
    }
}

/// Removes a directory, if it exists and has no files.
pub(super) fn remove_empty_directory(path: &Path) -> Result<(), FileError> {
    use io::ErrorKind::{DirectoryNotEmpty, NotFound};
    match fs::remove_dir(path) {
        Err(error) if matches!(error.kind(), NotFound | DirectoryNotEmpty) => Ok(()),
        removed => removed.or_file_error("remove directory", path),
    }
}
