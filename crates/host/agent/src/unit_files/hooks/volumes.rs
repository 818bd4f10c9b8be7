//! Keeps systemd from starting a unit on a directory that is not the valid one of its volume.
//!
//! A timer, a socket, `systemctl` or a boot can start a unit without fleetd. The drop-in survives a
//! reboot, and the files that it asks for do not.

use std::fmt::Write as _;
use std::fs;
use std::time::Duration;

use model::volume::{VolumeName, frozen_path, permit_path};
use unitfile::UnitName;

use super::{Contents, Hook};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::{FileError, UnitFiles, escape_specifiers};

const DROP_IN: DropIn = DropIn::Lasting("zz-fleet-volume.conf");

/// For how long after a freeze a failed health check does not count: it may have begun before the thaw.
const THAW_TIME: Duration = Duration::from_secs(10);

pub(super) struct VolumesHook;

impl Hook for VolumesHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        let (name, requirements) = (contents.unit(), &contents.version.spec.requirements);
        let Some(volumes) = requirements
            .managed_volumes()
            .filter(|_| !name.is_template())
        else {
            return files.remove_drop_in(name, DROP_IN);
        };
        let mut drop_in =
            "# written by fleetd because of VolumeMode=: no start on missing or older data\n\
                           [Unit]\n"
                .to_owned();
        for volume in &volumes.names {
            let permit = escape_specifiers(&files.runtime_directory().join(permit_path(volume)));
            // writing to a string cannot fail
            let _ = writeln!(drop_in, "AssertPathExists={permit}");
            if let VolumeName::Path(path) = volume {
                let _ = writeln!(drop_in, "RequiresMountsFor={path:?}");
            }
        }
        files.write_drop_in(name, DROP_IN, &drop_in)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_drop_in(unit, DROP_IN).map(drop)
    }
}

impl UnitFiles {
    /// Whether a backup has frozen a unit, now or a moment ago.
    pub(crate) fn is_frozen(&self, name: &UnitName) -> bool {
        let mark = fs::metadata(self.runtime_directory().join(frozen_path(name)));
        let age = mark
            .ok()
            .and_then(|metadata| metadata.modified().ok()?.elapsed().ok());
        age.is_some_and(|age| age < THAW_TIME)
    }
}
