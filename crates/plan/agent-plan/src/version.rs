//! The versions of a unit, and which of them a machine has.

use std::sync::Arc;

use model::UnitSpec;
use model::requirements::HealthCheck;
use unitfile::{Hash, UnitFile, UnitName};

/// A unit file with its meaning.
#[derive(Debug, PartialEq, Eq)]
pub struct Version {
    /// The hash under which the cluster knows the version. It is not that of `file` if an
    /// administrator has edited the file on the machine.
    pub hash: Hash,
    /// The unit file.
    pub file: Arc<UnitFile>,
    /// What the file means.
    pub spec: UnitSpec,
}

impl Version {
    /// Parses the file of a unit.
    pub fn new(name: &UnitName, hash: Hash, file: Arc<UnitFile>) -> Arc<Version> {
        let mut spec = UnitSpec::new(name, &file);
        if quadlet::has_detached_container(name, &file) {
            let check = &mut spec.requirements.health_check;
            check.get_or_insert_with(|| Box::new(HealthCheck::of_detached_container()));
        }
        Arc::new(Version { hash, file, spec })
    }

    /// Whether the file is not the one that the cluster knows.
    pub fn is_edited(&self) -> bool {
        self.file.hash() != self.hash
    }
}

/// What a machine has of a unit on its disk.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum FileState {
    /// fleetd has written nothing for the unit. A unit of this name in systemd is the machine's own.
    #[default]
    Absent,
    /// fleetd has written files, but they are incomplete or changed, as after a failed write or a
    /// reboot that took the credentials. The unit may run, most likely with this version.
    Uncertain(Arc<Version>),
    /// The version is in place.
    Present(Arc<Version>),
}

impl FileState {
    /// Returns the version that the unit has, or most likely has.
    pub fn version(&self) -> Option<&Arc<Version>> {
        match self {
            FileState::Absent => None,
            FileState::Uncertain(version) | FileState::Present(version) => Some(version),
        }
    }

    /// Returns the health check of that version. A template has none: it never runs.
    pub(crate) fn health_check(&self) -> Option<&HealthCheck> {
        let spec = &self.version()?.spec;
        let check = spec.requirements.health_check.as_deref();
        check.filter(|_| !spec.names.record.is_template())
    }

    /// Returns the hash of the version that is in place.
    pub fn present_hash(&self) -> Option<Hash> {
        match self {
            FileState::Present(version) => Some(version.hash),
            FileState::Absent | FileState::Uncertain(_) => None,
        }
    }
}
