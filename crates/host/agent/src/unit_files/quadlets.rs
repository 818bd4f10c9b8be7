//! The unit files of Quadlets, which have podman's service instead of the stored text.

use std::fs;
use std::io;
use std::path::Path;

use agent_plan::Version;
use quadlet::Installed;
use unitfile::UnitName;

use super::{FileError, UnitFiles, replace_file};

/// Reads the text of a unit file as the cluster has stored it.
pub(super) fn read_stored_text(path: &Path) -> io::Result<String> {
    let text = fs::read_to_string(path)?;
    Ok(Installed::parse(&text).map_or(text, |installed| installed.source))
}

impl UnitFiles {
    /// Returns what the file of a unit was generated from; none for other units than Quadlets.
    pub(crate) fn installed_quadlet(&self, name: &UnitName) -> Option<Installed> {
        Installed::parse(&fs::read_to_string(self.path(name)).ok()?)
    }

    /// Replaces the service of a version, unless the unit has another version by now.
    pub(crate) fn replace_generated(&self, version: &Version, text: &str) -> Result<(), FileError> {
        let _lock = self.unit_file_lock.lock();
        let name = &version.spec.names.record;
        if self
            .installed_quadlet(name)
            .is_none_or(|installed| installed.source != version.file.to_string())
        {
            return Ok(());
        }
        replace_file(&self.path(name), text)
    }
}
