//! The name of a volume.

use std::fmt;
use std::str::FromStr;

use unitfile::Hash;

/// The directory in which systemd creates a `StateDirectory=`.
pub const STATE_DIRECTORY: &str = "/var/lib";

/// The directory of a machine in which a Quadlet has the relative mounts that it writes to, under its
/// name without the type.
pub const DATA_DIRECTORY: &str = "/var/opt/fleet";

const PODMAN_PREFIX: &str = "podman:";

/// A volume is neither one of these directories nor inside one: they belong to the machine.
const OF_THE_MACHINE: [&str; 22] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/home",
    "/lib",
    "/opt/fleet",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/tmp",
    "/usr",
    "/var/lib/containers",
    "/var/lib/fleet",
    "/var/lib/fleet-backups",
    "/var/lib/fleet-volumes",
    "/var/lib/private",
    "/var/lib/systemd",
    "/var/run",
    "/var/tmp",
];

/// Directories that may contain volumes, but cannot be volumes themselves.
const SHARED: [&str; 10] = [
    "/media",
    "/mnt",
    "/opt",
    "/srv",
    "/var",
    "/var/cache",
    "/var/lib",
    "/var/log",
    "/var/opt",
    DATA_DIRECTORY,
];

/// The name of a volume: its path, or `podman:NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VolumeName {
    /// A directory, by its absolute path.
    Path(String),
    /// A named volume of podman.
    Podman(String),
}

/// A text that is not the name of a volume.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid volume {0:?}: expected a directory for data, such as /srv/db, or podman:NAME")]
pub struct VolumeNameError(String);

impl VolumeName {
    /// The directory at an absolute path. `None` if it cannot be a volume.
    pub fn path(path: &str) -> Option<VolumeName> {
        let names = path.strip_prefix('/')?.split('/');
        let names = Vec::from_iter(names.filter(|name| !["", "."].contains(name)));
        let path = format!("/{}", names.join("/"));
        let is_valid = !names.is_empty()
            && !names.contains(&"..")
            && !path.contains(|c: char| c.is_control() || "%$".contains(c))
            && !SHARED.contains(&&*path)
            && !OF_THE_MACHINE
                .iter()
                .any(|reserved| is_within(&path, reserved));
        is_valid.then_some(VolumeName::Path(path))
    }

    /// The volume with this name in podman. `None` if podman would refuse the name.
    pub fn podman(name: &str) -> Option<VolumeName> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        let is_valid =
            name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed);
        is_valid.then(|| VolumeName::Podman(name.to_owned()))
    }

    /// Whether the volume is `other`, or a directory inside it.
    pub fn is_within(&self, other: &VolumeName) -> bool {
        match (self, other) {
            (VolumeName::Path(inner), VolumeName::Path(outer)) => is_within(inner, outer),
            _ => self == other,
        }
    }

    /// A short name for the files that belong to the volume, such as `db-3f29a1c407be`.
    pub fn file_name(&self) -> String {
        let (VolumeName::Path(text) | VolumeName::Podman(text)) = self;
        let last = text.rsplit('/').next().unwrap_or_default().chars();
        let last = String::from_iter(last.filter(char::is_ascii_alphanumeric).take(32));
        let hash = Hash::of(&self.to_string()).to_string();
        format!("{last}-{}", &hash[..12])
    }
}

fn is_within(inner: &str, outer: &str) -> bool {
    let rest = inner.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl fmt::Display for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VolumeName::Path(path) => f.write_str(path),
            VolumeName::Podman(name) => write!(f, "{PODMAN_PREFIX}{name}"),
        }
    }
}

impl FromStr for VolumeName {
    type Err = VolumeNameError;

    fn from_str(text: &str) -> Result<Self, VolumeNameError> {
        let name = match text.strip_prefix(PODMAN_PREFIX) {
            Some(name) => VolumeName::podman(name),
            None => VolumeName::path(text),
        };
        name.ok_or_else(|| VolumeNameError(text.to_owned()))
    }
}

unitfile::serde_as_text!(VolumeName);

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn directories_of_the_machine_are_no_volumes() {
        let refused = [
            "/",
            "/var/lib/",
            "/var//lib/./fleet/store",
            "/srv/../etc",
            "/etc/nginx",
            "srv/db",
            "/srv/%H",
            "podman:../x",
        ];
        for text in refused {
            assert!(text.parse::<VolumeName>().is_err(), "{text}");
        }
        let name: VolumeName = "/var/lib//fleetwood/".parse().unwrap();
        assert_eq!(name.to_string(), "/var/lib/fleetwood");
    }
}
