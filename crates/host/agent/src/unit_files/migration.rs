//! The agent's part of the first migration of a machine's files: the drop-ins of units.

use std::fs;
use std::path::Path;

use model::own_service::{RELAY, RELAY_LINK, ROUTE};
use systemd::Systemd;

use super::{Directories, FileError, UnitFiles, remove_file};
use crate::AgentError;

/// Gives the drop-ins that releases up to 1.7.0 have written their present form. Restarts no unit.
///
/// # Errors
/// A file cannot be written, or systemd cannot be reached.
#[boxed::future]
pub async fn migrate_drop_ins<'a>(
    directories: &'a Directories,
    systemd: &'a dyn Systemd,
) -> Result<(), AgentError> {
    let in_unit_path = systemd.unit_path().await?.contains(&directories.units);
    let migrated = UnitFiles::open(directories.clone(), in_unit_path)?.migrate();
    // an attempt that fails may have changed some files
    if !matches!(migrated, Ok(false)) {
        systemd.reload().await?;
    }
    Ok(migrated.map(drop)?)
}

impl UnitFiles {
    /// Returns whether systemd must reload its files.
    pub(super) fn migrate(&self) -> Result<bool, FileError> {
        let found = self.scan()?;
        let versions = found.values().filter_map(|it| it.file.version());
        let versions = Vec::from_iter(versions.map(|it| &**it));
        let mut is_changed = self.migrate_fences(&versions)?;
        for version in versions {
            is_changed |= self.migrate_names(version)?;
        }
        Ok(self.remove_aliases()? || is_changed)
    }

    /// Removes the links that give three DNS services their names of release 1.3.0. A user's unit may
    /// have such a name.
    fn remove_aliases(&self) -> Result<bool, FileError> {
        let mut is_changed = false;
        for name in [RELAY.name, RELAY_LINK.name, ROUTE.name] {
            let alias = self.directories.runtime_units.join(name.replace(':', "-"));
            if fs::read_link(&alias).is_ok_and(|target| target == Path::new(name)) {
                remove_file(&alias)?;
                is_changed = true;
            }
        }
        Ok(is_changed)
    }
}
