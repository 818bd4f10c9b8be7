//! The files of health checks: the latest verdict about a unit, which the next agent continues with, and
//! the service that runs a command. A reboot removes them.

use std::fs;
use std::path::PathBuf;

use agent_plan::Version;
use model::Health;
use model::requirements::Probe;
use unitfile::{Hash, UnitName};

use super::{Contents, Hook};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{FileError, UnitFiles, create_directory, remove_file};

const DROP_IN: DropIn = DropIn::Lasting("zz-fleet-health.conf");

pub(super) struct HealthHook;

impl Hook for HealthHook {
    fn after_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        files.share_tmp_with_check(contents.version)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_drop_in(unit, DROP_IN)?;
        // an earlier agent may have been running a check
        if let Some(service) = files.check_service_name(unit) {
            files.remove_check_service(&service)?;
        }
        remove_file(&files.health_directory().join(unit.as_str()))
    }
}

impl UnitFiles {
    /// Lets the command of a check share the `/tmp` of a unit with `DynamicUser=`. Since systemd 257, no
    /// other service can join the one that this option implies. Returns whether its drop-in has changed.
    fn share_tmp_with_check(&self, version: &Version) -> Result<bool, FileError> {
        let Version { file, spec, .. } = version;
        let check = spec.requirements.health_check.as_ref();
        let is_needed = check.is_some_and(|check| matches!(check.probe, Probe::Command(_)))
            && file.is_enabled("Service", "DynamicUser")
            && file.values("Service", "PrivateTmp").last() != Some("disconnected");
        if !is_needed {
            return self.remove_drop_in(&spec.names.record, DROP_IN);
        }
        let text = "# written by fleetd because of HealthCheck=\n[Service]\nPrivateTmp=yes\n";
        self.write_drop_in(&spec.names.record, DROP_IN, text)
    }

    /// Notes the health of a unit.
    pub(crate) fn mark_health(&self, name: &UnitName, health: &Health) -> Result<(), FileError> {
        create_directory(&self.health_directory(), 0o700)?;
        let path = self.health_directory().join(name.as_str());
        let text = serde_json::to_vec(health).unwrap_or_default();
        fs::write(&path, text).or_file_error("write", &path)
    }

    pub(crate) fn marked_health(&self, name: &UnitName) -> Option<Health> {
        let text = fs::read(self.health_directory().join(name.as_str())).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// Returns the name of the service that runs the check of a unit; none if it is too long, or that of
    /// a unit of the cluster. It keeps the instance and the end of the prefix, for `%i` and `%j`.
    pub(crate) fn check_service_name(&self, unit: &UnitName) -> Option<UnitName> {
        let name = UnitName::parse(&format!("fleet-health-{unit}")).ok();
        name.filter(|name| !self.is_managed(name))
    }

    /// Returns a free path for the socket of a unit's check, which only root can reach. The name of the
    /// unit may be too long for the address of a socket.
    pub(crate) fn prepare_check_socket(&self, name: &UnitName) -> Result<PathBuf, FileError> {
        create_directory(&self.health_directory(), 0o700)?;
        let hash = Hash::of(name.as_str()).to_string();
        let path = self.health_directory().join(hash);
        remove_file(&path).map(|()| path)
    }

    /// Writes the file of the service that runs a check. systemd reads it at the start of the service.
    pub(crate) fn write_check_service(&self, name: &UnitName, text: &str) -> Result<(), FileError> {
        let path = self.directories.runtime_units.join(name.as_str());
        fs::write(&path, text).or_file_error("write", &path)
    }

    pub(crate) fn remove_check_service(&self, name: &UnitName) -> Result<(), FileError> {
        remove_file(&self.directories.runtime_units.join(name.as_str()))
    }

    fn health_directory(&self) -> PathBuf {
        self.directories.marks.join(".fleet-health")
    }
}
