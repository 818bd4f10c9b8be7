//! What exists once on a machine or in a cluster, in one form for all of its spellings.

use std::fmt;
use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};

/// Other spellings of directories, each with its standard spelling. They are applied in order:
/// `%S/private/db` becomes `/var/lib/private/db`, and then `/var/lib/db`.
const SYNONYMS: [(&str, &str); 11] = [
    ("%S", "/var/lib"),
    ("%C", "/var/cache"),
    ("%L", "/var/log"),
    ("%E", "/etc"),
    ("%t", "/run"),
    ("%T", "/tmp"),
    ("%h", "/root"),
    ("/var/run", "/run"),
    ("/var/lib/private", "/var/lib"),
    ("/var/cache/private", "/var/cache"),
    ("/var/log/private", "/var/log"),
];

/// Directories in which all programs of a machine have files of their own.
const COMMON: &str = "/ /dev /dev/shm /run /tmp /var/log /var/tmp";

/// What a machine provides to any number of programs.
const PROVIDED: &str = "/dev/dri /dev/fd /dev/fuse /dev/kvm /dev/log /dev/loop-control /dev/net /dev/null /dev/random \
    /dev/stderr /dev/stdin /dev/stdout /dev/urandom /dev/zero /etc/localtime /etc/timezone /lib/modules \
    /proc /run/dbus /run/systemd /sys";

/// Where podman has its volumes.
const VOLUMES: &str = "/var/lib/containers/storage/volumes";

/// Something that two units can compete for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Unit(String),
    Container(String),
    Pod(String),
    Volume(String),
    /// A name or an address in a network of podman.
    Host {
        network: String,
        name: String,
    },
    Subnet(String),
    /// The pods and volumes of a `.kube`.
    Manifest(String),
    /// Whatever a command of podman or Docker creates.
    Command(String),
    /// The rule by which a proxy sends requests to a container.
    Label(String),
    Address(IpAddr),
    Path(PathBuf),
    /// Without an address, the port is open on all.
    Port {
        number: u16,
        address: Option<IpAddr>,
        is_udp: bool,
    },
}

impl Resource {
    /// Reads an absolute path. `None` if programs do not compete for it.
    pub(super) fn path(text: &str) -> Option<Resource> {
        let mut path = PathBuf::new();
        for component in Path::new(text.trim_start_matches(['-', '+'])).components() {
            match component {
                Component::ParentDir => drop(path.pop()),
                other => path.push(other),
            }
        }
        for (synonym, directory) in SYNONYMS {
            if let Ok(rest) = path.strip_prefix(synonym) {
                path = Path::new(directory).join(rest);
            }
        }
        if let Some(volume) = path
            .strip_prefix(VOLUMES)
            .ok()
            .and_then(|below| below.iter().next())
        {
            return Some(Resource::Volume(volume.display().to_string()));
        }
        let is_for_all =
            COMMON.split(' ').any(|common| path == Path::new(common)) || is_below(&path, PROVIDED);
        (path.is_absolute() && !is_for_all).then_some(Resource::Path(path))
    }

    /// Reads `80`, `127.0.0.1:80` or `[::1]:80`. A range counts as its first port.
    pub(super) fn port(text: &str, is_udp: bool) -> Option<Resource> {
        let (address, numbers) = text.rsplit_once(':').unwrap_or(("", text));
        let number = numbers
            .split('-')
            .next()?
            .parse()
            .ok()
            .filter(|number| *number != 0)?;
        let address = match address.trim_matches(['[', ']']) {
            "" | "0.0.0.0" | "::" => None,
            address => Some(address.parse().ok()?),
        };
        Some(Resource::Port {
            number,
            address,
            is_udp,
        })
    }

    /// Whether it can [overlap](Self::overlaps) with a resource that is not equal to it.
    pub(super) fn has_extent(&self) -> bool {
        match self {
            Resource::Unit(name) => name.contains('*'),
            other => matches!(other, Resource::Path(_) | Resource::Port { .. }),
        }
    }

    pub(super) fn overlaps(&self, other: &Resource) -> bool {
        use Resource::{Path, Port, Unit};
        match (self, other) {
            (Unit(pattern), Unit(name)) => model::glob::matches(pattern, name),
            (Path(a), Path(b)) => a.starts_with(b) || b.starts_with(a),
            (
                Port {
                    number,
                    address,
                    is_udp,
                },
                Port {
                    number: other_number,
                    address: other_address,
                    is_udp: other_is_udp,
                },
            ) => {
                let share_address = address.zip(*other_address).is_none_or(|(a, b)| a == b);
                (number, is_udp) == (other_number, other_is_udp) && share_address
            }
            _ => self == other,
        }
    }

    /// Returns advice on how to give each namespace its own resource of this kind.
    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Resource::Container(_) | Resource::Pod(_) => "name it %N",
            Resource::Volume(_) => "give each its own",
            Resource::Host { .. } => "remove the name or set it with --var",
            Resource::Path(path) if !path.starts_with("/dev") => {
                "use StateDirectory= or a volume, put %N into the path"
            }
            Resource::Port { address: None, .. } => "use Port=NAME:auto",
            Resource::Manifest(_) => "use a .pod and .container files",
            _ => "set it with --var",
        }
    }
}

/// Whether a path is in one of the directories of a list.
pub(super) fn is_below(path: &Path, directories: &str) -> bool {
    directories
        .split(' ')
        .any(|directory| path.starts_with(directory))
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Resource::Unit(name) => write!(f, "the unit {name}"),
            Resource::Container(name) => write!(f, "the container {name}"),
            Resource::Pod(name) => write!(f, "the pod {name}"),
            Resource::Volume(name) => write!(f, "the volume {name}"),
            Resource::Host { network, name } => {
                write!(f, "the name {name} in the network {network}")
            }
            Resource::Subnet(subnet) => write!(f, "the subnet {subnet} on one machine"),
            Resource::Manifest(_) => f.write_str("the pods and volumes of one manifest"),
            Resource::Command(line) => write!(f, "the command {line:?}"),
            Resource::Label(label) => write!(f, "the label {label}"),
            Resource::Address(address) => write!(f, "the address {address}"),
            Resource::Path(path) => write!(f, "the path {}", path.display()),
            Resource::Port {
                number, address, ..
            } => {
                let address = address
                    .map(|address| format!("{address}:"))
                    .unwrap_or_default();
                write!(f, "the port {address}{number} on one machine")
            }
        }
    }
}
