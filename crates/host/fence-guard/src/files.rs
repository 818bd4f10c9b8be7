//! What fleetd and the guard tell each other. The paths are below `/run/systemd/system`.
//!
//! | path | meaning |
//! |---|---|
//! | `.fleet-fence/lease` | the end of the lease |
//! | `UNIT.d/fleet-fence.env` | the machine has claimed the unit; systemd runs no command of it without this *token* |
//! | `.fleet-fence/NAME.volume` | the machine has opened the volume in this directory |
//! | `.fleet-fence/RESOURCE.paused` | its processes must stand still from this time on |
//! | `.fleet-fence/NAME.volume.stopped` | a list of the processes that have got SIGSTOP in this pause |
//! | `.fleet-fence/RESOURCE.confirmed` | until this time, no other machine can take it, and a pause may end |
//! | `.fleet-fence/RESOURCE.revoked` | the machine has lost it at this time, and the guard has not finished |
//! | `.fleet-fence/RESOURCE.reserved` | until this time, no other machine can have taken a revoked resource |
//!
//! Apart from that list, the files in `.fleet-fence` are symbolic links, which can be written even
//! when `/run` is full. Times are microseconds of [`uptime`](systemd::Systemd::uptime).
//!
//! fleetd *grants* a resource, and keeps renewing the lease. If the lease ends, the resource
//! *expires*: a replicated volume and the units that list it in their drop-ins are paused, and any
//! other unit is revoked. fleetd ends a pause by confirming or revoking the resource. The guard
//! stops a revoked resource, and *finishes* by removing its grant and its marks.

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
const PAUSED_SUFFIX: &str = ".paused";
const STOPPED_SUFFIX: &str = ".stopped";
const CONFIRMED_SUFFIX: &str = ".confirmed";
const REVOKED_SUFFIX: &str = ".revoked";

/// Something that a machine may use only while its lease lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A fenced unit, with its health check and the commands of `fleetctl exec`.
    Unit(UnitName),
    /// A replicated volume, by its [file name](VolumeName::file_name).
    Volume(String),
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

    /// Sets the end of the lease. If the previous end has passed, all resources expire first: the
    /// guard may not have noticed, as after a suspension of the machine.
    pub fn renew_lease(&self, end: Duration, now: Duration) -> io::Result<()> {
        if let Some(ended) = self.lease_end().filter(|previous| *previous <= now) {
            for resource in self.unconfirmed(now) {
                self.expire(&resource, ended)?;
            }
        }
        fs::create_dir_all(self.directory())?;
        write_time(&self.directory().join(LEASE), end)
    }

    /// Postpones the end of a lease that has not ended. A process may call this beside fleetd.
    pub fn extend_lease(&self, end: Duration, now: Duration) -> io::Result<()> {
        let present = self.lease_end();
        if !present.is_some_and(|present| now < present && present < end) {
            return Ok(());
        }
        let extended = self.directory().join("extended");
        write_time(&extended, end)?;
        fs::rename(extended, self.directory().join(LEASE))
    }

    pub(crate) fn lease_end(&self) -> Option<Duration> {
        read_time(&self.directory().join(LEASE))
    }

    /// Lists all resources, including revoked ones.
    pub fn resources(&self) -> BTreeSet<Resource> {
        let volumes = self.volumes().into_iter();
        let units = names_before(".d", self.runtime_units.clone())
            .filter_map(|name| Resource::parse(&name))
            .filter(|unit| self.is_granted(unit));
        volumes
            .chain(units)
            .chain(self.revoked().into_keys())
            .collect()
    }

    /// Lists the resources that depend on the lease. Units come before their volumes, so that no
    /// running unit finds its volume read-only.
    pub(crate) fn unconfirmed(&self, now: Duration) -> impl Iterator<Item = Resource> {
        let all = self.resources().into_iter();
        all.filter(move |resource| !self.is_confirmed(resource, now))
    }

    /// Whether the machine has a resource. It may be paused.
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

    /// The path of the file that grants a resource: a unit's token, or the link to a volume.
    pub(crate) fn grant(&self, resource: &Resource) -> PathBuf {
        match resource {
            Resource::Volume(_) => self.directory().join(resource.to_string()),
            Resource::Unit(name) => self.runtime_units.join(format!("{name}.d/{TOKEN_NAME}")),
        }
    }

    /// Pauses a resource whose lease has ended, or revokes it if it cannot be paused.
    pub(crate) fn expire(&self, resource: &Resource, time: Duration) -> io::Result<()> {
        if self.can_pause(resource) && !self.is_revoked(resource) {
            self.set_mark(resource, PAUSED_SUFFIX, time).map(drop)
        } else {
            self.revoke(resource, time)
        }
    }

    /// Pauses all replicated volumes and their units, although the lease lasts.
    pub fn pause_writers(&self, now: Duration) -> io::Result<()> {
        for resource in self.resources() {
            if self.can_pause(&resource) {
                os::file::remove(self.mark(&resource, CONFIRMED_SUFFIX))?;
                self.expire(&resource, now)?;
            }
        }
        Ok(())
    }

    /// Revokes a replicated volume, and the units that write to it.
    pub fn revoke_volume(&self, volume: &Resource, now: Duration) -> io::Result<()> {
        let units = self.resources().into_iter();
        let mut units = units.filter(|unit| self.volumes_of(unit).contains(volume));
        // the units come first, or the guard would kill them as other writers of the volume
        units.try_for_each(|unit| self.revoke(&unit, now))?;
        self.revoke(volume, now)
    }

    /// Lists the replicated volumes, including paused and revoked ones.
    pub fn volumes(&self) -> Vec<Resource> {
        Vec::from_iter(names_before(VOLUME_SUFFIX, self.directory()).map(Resource::Volume))
    }

    /// Whether a resource is a replicated volume, or a unit with one. Only then is a pause safe,
    /// because the volume's record shows whether another machine has taken over in the meantime.
    fn can_pause(&self, resource: &Resource) -> bool {
        matches!(resource, Resource::Volume(_)) || !self.volumes_of(resource).is_empty()
    }

    /// Whether the processes of a resource must stand still.
    pub fn is_paused(&self, resource: &Resource) -> bool {
        self.mark(resource, PAUSED_SUFFIX).is_symlink()
    }

    /// Lists the paused resources, each with the beginning of its pause.
    pub fn paused(&self) -> BTreeMap<Resource, Duration> {
        self.marked(PAUSED_SUFFIX)
    }

    /// Tells the guard that no other machine can take a resource before `until`, which ends its
    /// pause. `until` is an absolute time, so a confirmation that is written too late has no
    /// effect.
    pub fn confirm(&self, resource: &Resource, until: Duration) -> io::Result<()> {
        write_time(&self.mark(resource, CONFIRMED_SUFFIX), until)
    }

    /// Whether the latest [confirmation](Self::confirm) of a resource lasts.
    pub fn is_confirmed(&self, resource: &Resource, now: Duration) -> bool {
        read_time(&self.mark(resource, CONFIRMED_SUFFIX)).is_some_and(|until| now < until)
    }

    pub(crate) fn end_pause(&self, resource: &Resource) -> io::Result<()> {
        os::file::remove(self.mark(resource, PAUSED_SUFFIX))
    }

    /// Notes a process that gets SIGSTOP in the pause of a volume, so that a restarted guard knows it too.
    pub(crate) fn note_stopped(&self, volume: &Resource, pid: i32) -> io::Result<()> {
        let path = self.mark(volume, STOPPED_SUFFIX);
        let mut file = fs::File::options().create(true).append(true).open(path)?;
        io::Write::write_all(&mut file, format!("{pid}\n").as_bytes())
    }

    pub(crate) fn stopped(&self, volume: &Resource) -> BTreeSet<i32> {
        let text = fs::read_to_string(self.mark(volume, STOPPED_SUFFIX)).unwrap_or_default();
        text.lines().filter_map(|pid| pid.parse().ok()).collect()
    }

    pub(crate) fn forget_stopped(&self, volume: &Resource) -> io::Result<()> {
        os::file::remove(self.mark(volume, STOPPED_SUFFIX))
    }

    /// Makes the guard end a resource. An earlier revocation keeps its time.
    pub fn revoke(&self, resource: &Resource, time: Duration) -> io::Result<()> {
        if self.set_mark(resource, REVOKED_SUFFIX, time)? {
            write_time(&self.reservation(resource), time + self.stop_time(resource))?;
        }
        Ok(())
    }

    /// Whether other machines are still waiting out the stop time of a revoked resource. They do so
    /// even if it has stopped early.
    pub fn is_reserved(&self, resource: &Resource, now: Duration) -> bool {
        read_time(&self.reservation(resource)).is_some_and(|end| now < end)
    }

    /// The path of the file `RESOURCE.reserved`. It must be removed before the machine releases its
    /// claim, because other machines stop waiting then.
    pub fn reservation(&self, resource: &Resource) -> PathBuf {
        self.directory().join(format!("{resource}.reserved"))
    }

    /// Whether the guard has yet to finish with a resource. It must not be granted meanwhile.
    pub fn is_revoked(&self, resource: &Resource) -> bool {
        self.mark(resource, REVOKED_SUFFIX).is_symlink()
    }

    /// Lists the revoked resources, each with the time of its revocation.
    pub(crate) fn revoked(&self) -> BTreeMap<Resource, Duration> {
        self.marked(REVOKED_SUFFIX)
    }

    pub(crate) fn finish(&self, resource: &Resource) -> io::Result<()> {
        self.remove_grant(resource)?;
        for suffix in [CONFIRMED_SUFFIX, PAUSED_SUFFIX, REVOKED_SUFFIX] {
            os::file::remove(self.mark(resource, suffix))?;
        }
        Ok(())
    }

    fn mark(&self, resource: &Resource, suffix: &str) -> PathBuf {
        self.directory().join(format!("{resource}{suffix}"))
    }

    /// Writes a mark unless it exists. Returns whether it is new.
    fn set_mark(&self, resource: &Resource, suffix: &str, time: Duration) -> io::Result<bool> {
        fs::create_dir_all(self.directory())?;
        match symlink(time.as_micros().to_string(), self.mark(resource, suffix)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            written => written.map(|()| true),
        }
    }

    fn marked(&self, suffix: &str) -> BTreeMap<Resource, Duration> {
        let read = |name: String| {
            let resource = Resource::parse(&name)?;
            read_time(&self.mark(&resource, suffix)).map(|time| (resource, time))
        };
        names_before(suffix, self.directory())
            .filter_map(read)
            .collect()
    }

    /// For how long the processes of a resource may outlast the lease; zero if that is unknown.
    pub(crate) fn stop_time(&self, resource: &Resource) -> Duration {
        if matches!(resource, Resource::Volume(_)) {
            return REPLICATED_STOP_TIME;
        }
        let seconds = self.settings(resource, "StopSec=").pop();
        Duration::from_secs(seconds.and_then(|text| text.parse().ok()).unwrap_or(0))
    }

    /// Lists the replicated volumes of a unit.
    pub fn volumes_of(&self, unit: &Resource) -> Vec<Resource> {
        let names = self.settings(unit, "Volume=").into_iter();
        names.map(Resource::Volume).collect()
    }

    /// Reads the values of an option in the drop-in of a unit. A volume has none.
    fn settings(&self, resource: &Resource, option: &str) -> Vec<String> {
        let Resource::Unit(name) = resource else {
            return Vec::new();
        };
        let drop_in = self.drop_ins.join(format!("{name}.d/{DROP_IN_NAME}"));
        let text = fs::read_to_string(drop_in).unwrap_or_default();
        let values = text.lines().filter_map(|line| line.strip_prefix(option));
        values.map(str::to_owned).collect()
    }
}

/// Lists the names in a directory that have a suffix, without it.
fn names_before(suffix: &str, directory: PathBuf) -> impl Iterator<Item = String> {
    os::file::entries(directory)
        .filter_map(move |entry| Some(entry.file_name().to_str()?.strip_suffix(suffix)?.to_owned()))
}

fn read_time(link: &Path) -> Option<Duration> {
    let microseconds = fs::read_link(link).ok()?.to_str()?.parse().ok()?;
    Some(Duration::from_micros(microseconds))
}

fn write_time(link: &Path, time: Duration) -> io::Result<()> {
    os::file::replace_link(link, time.as_micros().to_string())
}
