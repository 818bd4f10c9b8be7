//! Notes the units of the containers that ordinary services run, for [`systemd::ContainerUnits`].

use std::fs;
use std::path::{Path, PathBuf};

use agent_plan::Version;
use model::container::OWNERS_DIRECTORY;
use quadlet::containers_of;
use unitfile::UnitName;

use super::{Contents, Hook};
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{FileError, UnitFiles, create_directory, remove_file};

pub(super) struct ContainersHook;

impl Hook for ContainersHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        let unit = contents.unit();
        self.remove(files, unit)?;
        files.note_containers(contents.version, files.marked_phase(unit).is_launched())?;
        Ok(false)
    }

    fn before_start(&self, files: &UnitFiles, version: &Version) -> Result<(), FileError> {
        files.note_containers(version, true)
    }

    fn adopt(&self, files: &UnitFiles, versions: &[&Version]) -> Result<bool, FileError> {
        for version in versions {
            files.note_containers(version, false)?;
        }
        Ok(false)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        let links = os::file::entries(files.owners_directory()).map(|entry| entry.path());
        let is_own =
            |link: &PathBuf| fs::read_link(link).is_ok_and(|it| it == Path::new(unit.as_str()));
        links.filter(is_own).try_for_each(|link| remove_file(&link))
    }
}

impl UnitFiles {
    /// Notes the containers of a version. Two units may use one name; it belongs to the one that has been
    /// started last.
    fn note_containers(&self, version: &Version, is_started: bool) -> Result<(), FileError> {
        let (unit, directory) = (&version.spec.names.record, self.owners_directory());
        let containers = containers_of(unit, &version.file);
        for container in containers.iter().filter(|_| !unit.is_template()) {
            let link = directory.join(container.to_string());
            if is_started || link.symlink_metadata().is_err() {
                create_directory(&directory, 0o755)?;
                os::file::replace_link(&link, unit.as_str()).or_file_error("write", &link)?;
            }
        }
        Ok(())
    }

    fn owners_directory(&self) -> PathBuf {
        self.runtime_directory().join(OWNERS_DIRECTORY)
    }
}
