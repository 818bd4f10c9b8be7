//! Where a unit has the link to its files.
//!
//! The link of web.service is usually `/opt/fleet/web`, and a Quadlet keeps its data in
//! `/var/opt/fleet/web`. On some systems `/opt` is `/var/opt`, so both would need the same path.
//! The directories are then *joined*, and the link is kept *apart*, in `/opt/fleet/.files/web`.

use std::path::PathBuf;

use model::Requirements;
use model::volume::{DATA_DIRECTORY, VolumeName};
use quadlet::FILES_APART;
use unitfile::UnitName;

use crate::unit_files::Directories;

/// The directories with the files of units, and with the data of Quadlets. A link or a mount may have
/// made them one.
#[derive(Debug, Clone)]
pub(crate) struct Places {
    pub(super) files: PathBuf,
    pub(super) data: PathBuf,
}

impl Places {
    pub(crate) fn new(directories: &Directories) -> Places {
        Places {
            files: directories.files.clone(),
            data: directories.data.clone(),
        }
    }

    pub(super) fn are_joined(&self) -> bool {
        os::file::is_same(&self.files, &self.data)
    }

    /// Whether a unit's link must be kept apart, because the usual path is needed for its data.
    /// Data that an earlier version has left there counts too.
    pub(crate) fn has_link_apart(&self, unit: &UnitName, requirements: &Requirements) -> bool {
        let has_data = || {
            let own = VolumeName::path(&format!("{DATA_DIRECTORY}/{}", unit.stem()));
            let present = self.usual_link(unit).symlink_metadata();
            own.is_some_and(|own| requirements.volume_names().contains(&own))
                || present.is_ok_and(|it| it.is_dir())
        };
        requirements.is_quadlet && self.are_joined() && has_data()
    }

    pub(super) fn usual_link(&self, unit: &UnitName) -> PathBuf {
        self.files.join(unit.stem())
    }

    pub(super) fn link_apart(&self, unit: &UnitName) -> PathBuf {
        self.files.join(FILES_APART).join(unit.stem())
    }
}
