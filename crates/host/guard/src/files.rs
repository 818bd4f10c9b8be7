//! What fleetd and the guard tell each other. The paths are below `/run/systemd/system`.
//!
//! | path | meaning |
//! |---|---|
//! | `.fleet-fence/lease` | the end of the lease |
//! | `UNIT.d/fleet-fence.env` | the machine has claimed the unit; systemd runs no command of it without this *token* |
//! | `.fleet-fence/NAME.volume` | the machine has opened the volume in this directory |
//! | `.fleet-fence/RESOURCE.revoked` | the lease has ended at this time, and the guard has not finished |
//! | `.fleet-fence/RESOURCE.reserved` | until this time, no other machine can have taken a revoked resource |
//!
//! The files in `.fleet-fence` are symbolic links, which can be written even when `/run` is full. Times
//! are microseconds of [`uptime`](systemd::Systemd::uptime).

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

use model::fence::REPLICATED_STOP_TIME;
use model::volume::VolumeName;
use unitfile::UnitName;

/// The drop-in of a fenced unit. systemd reads drop-ins in the order of their names, so this one wins.
pub const DROP_IN_NAME: &str = "zz-fleet-fence.conf";

/// The environment file with the fencing token. systemd ignores it as a drop-in because of its suffix.
pub const TOKEN_NAME: &str = "fleet-fence.env";

const LEASE: &str = "lease";
const VOLUME_SUFFIX: &str = ".volume";
const REVOKED_SUFFIX: &str = ".revoked";

/// Something that a machine may use only while its lease lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A replicated volume, by its [file name](VolumeName::file_name).
    Volume(String),
    /// A fenced unit, with its health check and the commands of `fleetctl exec`.
    Unit(UnitName),
}

impl Resource {
    /// The resource of a volume.
    pub fn volume(name: &VolumeName) -> Resource {
        Resource::Volume(name.file_name())
    }

    fn parse(text: &str) -> Option<Resource> {
        match text.strip_suffix(VOLUME_SUFFIX) {
            Some(name) => Some(Resource::Volume(name.to_owned())),
            None => UnitName::parse(text).ok().map(Resource::Unit),
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Resource::Volume(name) => write!(f, "{name}{VOLUME_SUFFIX}"),
            Resource::Unit(name) => write!(f, "{name}"),
        }
    }
}

/// The files of one machine. Each error is that of the file system.
#[derive(Debug, Clone)]
pub struct GuardFiles {
    /// systemd's directory for units that last until the next boot.
    pub runtime_units: PathBuf,
    /// The directory with the drop-ins of fenced units.
    pub drop_ins: PathBuf,
}

impl GuardFiles {
    /// The directory with the lease, the volumes and the revocations.
    pub fn directory(&self) -> PathBuf {
        self.runtime_units.join(".fleet-fence")
    }

    /// Sets the end of the lease. If the previous end has passed, all resources are revoked first: the
    /// guard may not have noticed, as after a suspension of the machine.
    pub fn renew_lease(&self, end: Duration, now: Duration) -> io::Result<()> {
        if let Some(ended) = self.lease_end().filter(|previous| *previous <= now)
            && self.earlier_timer().is_none()
        {
            for resource in self.resources() {
                self.revoke(&resource, ended)?;
            }
        }
        fs::create_dir_all(self.directory())?;
        os::file::replace_link(&self.directory().join(LEASE), end.as_micros().to_string())
    }

    pub(crate) fn lease_end(&self) -> Option<Duration> {
        read_time(&self.directory().join(LEASE))
    }

    /// Lists all resources, including revoked ones.
    pub fn resources(&self) -> BTreeSet<Resource> {
        let volumes = names_before(VOLUME_SUFFIX, self.directory()).map(Resource::Volume);
        let units = names_before(".d", self.runtime_units.clone())
            .filter_map(|name| Resource::parse(&name))
            .filter(|unit| self.is_granted(unit));
        volumes
            .chain(units)
            .chain(self.revoked().into_keys())
            .collect()
    }

    /// Whether the machine may use a resource.
    pub fn is_granted(&self, resource: &Resource) -> bool {
        // check the revocation first, because the guard removes it after the grant
        !self.is_revoked(resource) && self.grant(resource).symlink_metadata().is_ok()
    }

    /// Puts the directory of a volume under guard.
    pub fn grant_volume(&self, name: &VolumeName, directory: &Path) -> io::Result<()> {
        os::file::replace_link(&self.grant(&Resource::volume(name)), directory)
    }

    /// Removes the token of a unit, or the link to a volume.
    pub fn remove_grant(&self, resource: &Resource) -> io::Result<()> {
        os::file::remove(self.grant(resource))
    }

    pub(crate) fn grant(&self, resource: &Resource) -> PathBuf {
        match resource {
            Resource::Volume(_) => self.directory().join(resource.to_string()),
            Resource::Unit(name) => self.runtime_units.join(format!("{name}.d/{TOKEN_NAME}")),
        }
    }

    /// Makes the guard end a resource. An earlier revocation keeps its time.
    pub fn revoke(&self, resource: &Resource, time: Duration) -> io::Result<()> {
        fs::create_dir_all(self.directory())?;
        match symlink(time.as_micros().to_string(), self.revocation(resource)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            Err(error) => Err(error),
            Ok(()) => {
                let end = time + self.stop_time(resource);
                os::file::replace_link(&self.reservation(resource), end.as_micros().to_string())
            }
        }
    }

    /// Whether other machines are still waiting out the stop time of a revoked resource. They do so
    /// even if it has stopped early.
    pub fn is_reserved(&self, resource: &Resource, now: Duration) -> bool {
        read_time(&self.reservation(resource)).is_some_and(|end| now < end)
    }

    /// The file that must go before the machine releases a resource.
    pub fn reservation(&self, resource: &Resource) -> PathBuf {
        self.directory().join(format!("{resource}.reserved"))
    }

    /// Whether the guard has yet to finish with a resource. It must not be granted meanwhile.
    pub fn is_revoked(&self, resource: &Resource) -> bool {
        self.revocation(resource).is_symlink()
    }

    /// Lists the revoked resources, each with the time of its revocation.
    pub(crate) fn revoked(&self) -> BTreeMap<Resource, Duration> {
        let read = |name: String| {
            let resource = Resource::parse(&name)?;
            read_time(&self.revocation(&resource)).map(|time| (resource, time))
        };
        names_before(REVOKED_SUFFIX, self.directory())
            .filter_map(read)
            .collect()
    }

    pub(crate) fn finish(&self, resource: &Resource) -> io::Result<()> {
        self.remove_grant(resource)?;
        os::file::remove(self.revocation(resource))
    }

    fn revocation(&self, resource: &Resource) -> PathBuf {
        self.directory().join(format!("{resource}{REVOKED_SUFFIX}"))
    }

    /// For how long the processes of a resource may outlast the lease; zero if that is unknown.
    pub(crate) fn stop_time(&self, resource: &Resource) -> Duration {
        let Resource::Unit(name) = resource else {
            return REPLICATED_STOP_TIME;
        };
        let drop_in = self.drop_ins.join(format!("{name}.d/{DROP_IN_NAME}"));
        let text = fs::read_to_string(drop_in).unwrap_or_default();
        let seconds = text
            .lines()
            .find_map(|line| line.strip_prefix("StopSec=")?.parse().ok());
        Duration::from_secs(seconds.unwrap_or(0))
    }
}

/// Lists the names in a directory that have a suffix, without it.
pub(crate) fn names_before(suffix: &str, directory: PathBuf) -> impl Iterator<Item = String> {
    os::file::entries(directory)
        .filter_map(move |entry| Some(entry.file_name().to_str()?.strip_suffix(suffix)?.to_owned()))
}

fn read_time(link: &Path) -> Option<Duration> {
    let microseconds = fs::read_link(link).ok()?.to_str()?.parse().ok()?;
    Some(Duration::from_micros(microseconds))
}
