//! Keeps systemd from starting a unit on a directory that is not the valid one of its volume.
//!
//! A timer, a socket, `systemctl` or a boot can start a unit without fleetd. The drop-in survives a
//! reboot, and the files that it asks for do not.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

use model::Requirements;
use model::volume::{VolumeName, frozen_path, permit_path};
use unitfile::UnitName;

use super::drop_in::DropIn;
use super::{FileError, UnitFiles, escape_specifiers};

const DROP_IN: DropIn = DropIn::Lasting("zz-fleet-volume.conf");

/// For how long after a freeze a failed health check does not count: it may have begun before the thaw.
const THAW_TIME: Duration = Duration::from_secs(10);

impl UnitFiles {
    /// Binds a unit to its managed volumes. Returns whether its drop-in has changed.
    pub(super) fn write_volumes(
        &self,
        name: &UnitName,
        requirements: &Requirements,
    ) -> Result<bool, FileError> {
        let Some(volumes) = requirements
            .managed_volumes()
            .filter(|_| !name.is_template())
        else {
            return self.remove_volumes(name);
        };
        let mut drop_in =
            "# written by fleetd because of VolumeMode=: no start on missing or older data\n\
                           [Unit]\n"
                .to_owned();
        for volume in &volumes.names {
            let permit = escape_specifiers(&self.runtime_directory().join(permit_path(volume)));
            // writing to a string cannot fail
            let _ = writeln!(drop_in, "AssertPathExists={permit}");
            if let VolumeName::Path(path) = volume {
                let _ = writeln!(drop_in, "RequiresMountsFor={path:?}");
            }
        }
        self.write_drop_in(name, DROP_IN, &drop_in)
    }

    /// Removes what binds a unit to its volumes. Returns whether there was something.
    pub(super) fn remove_volumes(&self, name: &UnitName) -> Result<bool, FileError> {
        self.remove_drop_in(name, DROP_IN)
    }

    /// Whether a backup has frozen a unit, now or a moment ago.
    pub(crate) fn is_frozen(&self, name: &UnitName) -> bool {
        let mark = fs::metadata(self.runtime_directory().join(frozen_path(name)));
        let age = mark
            .ok()
            .and_then(|metadata| metadata.modified().ok()?.elapsed().ok());
        age.is_some_and(|age| age < THAW_TIME)
    }

    pub(super) fn runtime_directory(&self) -> &Path {
        let marks = &self.directories.marks;
        marks.parent().unwrap_or(marks)
    }
}
