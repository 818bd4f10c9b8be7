//! What a condition is about.

use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use unitfile::UnitName;

use super::SiteCheck;
use crate::domain::Domain;
use crate::requirements::PortRange;

/// What a condition is about. Its text is a kind and a name, such as `user:postgres`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The store works for the machine: its watches are current, and its writes succeed.
    Store,
    /// The store of a cluster's only machine is on its disk, and not in memory. Only a machine on
    /// which that is false publishes this and the next two subjects.
    StoreDisk,
    /// The machine's store has not been replaced by its spare copy.
    StoreFile,
    /// fleetd can start with the machine's `fleet.conf`.
    Configuration,
    /// The machine may become the leader. Only a machine that may not publishes this.
    Engine,
    /// The machine can execute this program, given by its path or by a name in systemd's search path.
    Program(String),
    /// The machine has this file or directory.
    File(String),
    /// This directory is on a file system that takes writes.
    Writable(String),
    /// The machine has this user.
    User(String),
    /// The machine has this group.
    Group(String),
    /// The permissions of a program, and of the directories above it, let this user execute it.
    Permission(String, String),
    /// The machine has this service of its own, and has not masked it.
    Unit(UnitName),
    /// This endpoint of a unit accepts TCP connections from the machine.
    Endpoint(SocketAddr),
    /// A request from the machine's front would reach this instance of a site.
    Site(Box<SiteCheck>),
    /// The machine's front expects visitors at this port.
    FrontPort(u16),
    /// The machine's front answers the visitors of this domain without server errors. Only a front that
    /// has counted mostly errors publishes this: false if its own request fails too, otherwise unknown.
    Domain(Box<Domain>),
    /// This port, to which a unit could move, is free, and no firewall blocks the machine's path to it.
    Path(SocketAddr),
    /// This unit listens on these ports, at an address that is not only for the cluster.
    Listener(String, PortRange),
    /// This unit listens on these ports, at an address of the cluster's network.
    PrivateListener(String, PortRange),
    /// The machine can tell who listens on it. Only a machine that cannot publishes this.
    Listeners,
    /// The machine can end its connections to superseded copies. Only a machine that cannot publishes
    /// this, as unknown.
    Connections,
    /// The latest backup of this unit is where a restore would look for it.
    Backup(UnitName),
    /// This part of Flotilla works on the machine, such as one of its services.
    Helper(String),
    /// A subject that only a later release knows.
    Other(String),
}

unitfile::serde_as_text!(Subject);

impl Subject {
    /// Names the subject in a sentence, such as `the user postgres`.
    pub fn describe(&self) -> String {
        match self {
            Subject::Store => "the store".to_owned(),
            Subject::StoreDisk => "the disk of the store".to_owned(),
            Subject::StoreFile => "the file of the store".to_owned(),
            Subject::Configuration => "fleet.conf".to_owned(),
            Subject::Engine => "the engine".to_owned(),
            Subject::Writable(path) => format!("write access to {path}"),
            Subject::Program(name) => format!("the program {name}"),
            Subject::User(name) => format!("the user {name}"),
            Subject::Group(name) => format!("the group {name}"),
            Subject::Permission(user, path) => format!("the permission of {user} to run {path}"),
            Subject::Unit(name) => name.to_string(),
            Subject::Endpoint(address) => address.to_string(),
            Subject::Site(site) => site.address.to_string(),
            Subject::FrontPort(port) => format!("port {port} of the front"),
            Subject::Domain(domain) => domain.to_string(),
            Subject::Path(address) => format!("a free port {}", address.port()),
            Subject::Listener(unit, ports) | Subject::PrivateListener(unit, ports) => {
                format!("port {ports} of {unit}")
            }
            Subject::Listeners => "the ports of units".to_owned(),
            Subject::Connections => "the connections to superseded units".to_owned(),
            Subject::Backup(unit) => format!("the backup of {unit}"),
            Subject::File(name) | Subject::Helper(name) | Subject::Other(name) => name.clone(),
        }
    }

    /// Whether units may need the subject on their machine.
    pub fn is_need(&self) -> bool {
        matches!(
            self,
            Subject::Program(_)
                | Subject::File(_)
                | Subject::User(_)
                | Subject::Group(_)
                | Subject::Permission(..)
                | Subject::Unit(_)
                | Subject::Writable(_)
        )
    }

    /// The address of the unit that the check tries.
    pub fn endpoint(&self) -> Option<SocketAddr> {
        match self {
            Subject::Endpoint(address) => Some(*address),
            Subject::Site(site) => Some(site.address),
            _ => None,
        }
    }

    /// The unit that listens on a port, if the subject is about that.
    pub fn listener_on(&self, port: u16) -> Option<&str> {
        match self {
            Subject::Listener(unit, ports) | Subject::PrivateListener(unit, ports) => {
                ports.into_iter().contains(&port).then_some(unit)
            }
            _ => None,
        }
    }

    /// Whether the scheduler reads the conditions of the subject.
    pub fn affects_placement(&self) -> bool {
        self.is_need()
            || matches!(
                self,
                Subject::Path(_) | Subject::Listener(..) | Subject::PrivateListener(..)
            )
    }

    fn parse(text: &str) -> Option<Subject> {
        Some(match text.split_once(':').unwrap_or((text, "")) {
            ("store", "") => Subject::Store,
            ("store-disk", "") => Subject::StoreDisk,
            ("store-file", "") => Subject::StoreFile,
            ("configuration", "") => Subject::Configuration,
            ("engine", "") => Subject::Engine,
            ("listeners", "") => Subject::Listeners,
            ("connections", "") => Subject::Connections,
            (_, "") => return None,
            ("private-listener", rest) => {
                let (unit, ports) = rest.rsplit_once(':')?;
                Subject::PrivateListener(unit.to_owned(), PortRange::parse(ports)?)
            }
            ("listener", rest) => {
                let (unit, ports) = rest.rsplit_once(':')?;
                Subject::Listener(unit.to_owned(), PortRange::parse(ports)?)
            }
            ("writable", path) => Subject::Writable(path.to_owned()),
            ("program", name) => Subject::Program(name.to_owned()),
            ("file", name) => Subject::File(name.to_owned()),
            ("user", name) => Subject::User(name.to_owned()),
            ("group", name) => Subject::Group(name.to_owned()),
            ("permission", rest) => {
                let (user, path) = rest.split_once(':')?;
                Subject::Permission(user.to_owned(), path.to_owned())
            }
            ("unit", name) => Subject::Unit(name.parse().ok()?),
            ("endpoint", address) => Subject::Endpoint(address.parse().ok()?),
            ("site", site) => Subject::Site(Box::new(SiteCheck::parse(site)?)),
            ("front-port", port) => Subject::FrontPort(port.parse().ok()?),
            ("domain", url) => Subject::Domain(Box::new(Domain::parse(url)?)),
            ("path", address) => Subject::Path(address.parse().ok()?),
            ("backup", unit) => Subject::Backup(unit.parse().ok()?),
            ("helper", name) => Subject::Helper(name.to_owned()),
            _ => return None,
        })
    }
}

impl FromStr for Subject {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Subject::parse(text).unwrap_or_else(|| Subject::Other(text.to_owned())))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Store => f.write_str("store"),
            Subject::StoreDisk => f.write_str("store-disk"),
            Subject::StoreFile => f.write_str("store-file"),
            Subject::Configuration => f.write_str("configuration"),
            Subject::Engine => f.write_str("engine"),
            Subject::Writable(path) => write!(f, "writable:{path}"),
            Subject::Program(name) => write!(f, "program:{name}"),
            Subject::File(name) => write!(f, "file:{name}"),
            Subject::User(name) => write!(f, "user:{name}"),
            Subject::Group(name) => write!(f, "group:{name}"),
            Subject::Permission(user, path) => write!(f, "permission:{user}:{path}"),
            Subject::Unit(name) => write!(f, "unit:{name}"),
            Subject::Endpoint(address) => write!(f, "endpoint:{address}"),
            Subject::Site(site) => write!(f, "site:{site}"),
            Subject::FrontPort(port) => write!(f, "front-port:{port}"),
            Subject::Domain(domain) => write!(f, "domain:{domain}"),
            Subject::Path(address) => write!(f, "path:{address}"),
            Subject::Listener(unit, ports) => write!(f, "listener:{unit}:{ports}"),
            Subject::PrivateListener(unit, ports) => write!(f, "private-listener:{unit}:{ports}"),
            Subject::Listeners => f.write_str("listeners"),
            Subject::Connections => f.write_str("connections"),
            Subject::Backup(unit) => write!(f, "backup:{unit}"),
            Subject::Helper(name) => write!(f, "helper:{name}"),
            Subject::Other(text) => f.write_str(text),
        }
    }
}
