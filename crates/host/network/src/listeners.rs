//! Finds out who listens on the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirEntryExt;
use std::path::Path;
use std::{fs, io};

use network_plan::{Listener, Owner, Protocol};
use os::command;
use os::program::Run;
use systemd::ContainerUnits;

use crate::COMMAND_TIMEOUT;
use crate::sockets::{self, Socket};

/// Where systemd mounts cgroup v2, alone or beside v1.
const CGROUP_MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// The sockets of the machine. Each keeps its owner, even if it outlives the file of its unit.
#[derive(Default)]
pub struct Listeners {
    owners: BTreeMap<(Protocol, Socket), Owner>,
    /// The paths of cgroups by their inodes.
    cgroups: BTreeMap<u64, String>,
}

impl Listeners {
    /// Returns the sockets whose owners are known.
    pub fn known(&self) -> BTreeSet<Listener> {
        let listener = |(&(protocol, socket), owner): (&(Protocol, Socket), &Owner)| Listener {
            protocol,
            address: socket.address,
            owner: owner.clone(),
        };
        self.owners.iter().map(listener).collect()
    }

    /// Whether one of the known sockets has this TCP port.
    pub fn has_tcp_port(&self, port: u16) -> bool {
        self.owners
            .keys()
            .any(|(protocol, socket)| *protocol == Protocol::Tcp && socket.address.port() == port)
    }

    /// Whether programs of the machine itself listen on this TCP port, and no others.
    pub fn is_of_machine(&self, port: u16) -> bool {
        let sockets = self.owners.iter().filter(|((protocol, socket), _)| {
            *protocol == Protocol::Tcp && socket.address.port() == port
        });
        BTreeSet::from_iter(sockets.map(|(_, owner)| owner)) == BTreeSet::from([&Owner::Machine])
    }

    /// Forgets the closed sockets, and finds the owners of new ones. `receipts` is the directory
    /// that has a file for each unit of the cluster.
    ///
    /// # Errors
    /// The kernel or systemd does not tell the owner of a socket.
    #[boxed::future]
    pub async fn scan(&mut self, receipts: &Path) -> io::Result<()> {
        let mut new = self.forget_closed()?;
        new.retain(|socket| !self.owners.contains_key(socket));
        if new.is_empty() {
            return Ok(());
        }
        if new.iter().any(|(_, socket)| socket.cgroup.is_none()) {
            return Err(unsupported());
        }
        if new.iter().any(|(_, socket)| self.cgroup(socket).is_none()) {
            self.cgroups = read_cgroups()?;
        }
        // a socket that has no cgroup even in a fresh list may belong to a `.socket` unit
        let mut socket_units = String::new();
        if new.iter().any(|(_, socket)| self.cgroup(socket).is_none()) {
            let mut list = command!(
                "systemctl",
                "list-sockets",
                "--show-types",
                "--full",
                "--no-legend"
            );
            socket_units = list.run(COMMAND_TIMEOUT).await?;
        }
        let containers = ContainerUnits::of(|_| true);
        for (protocol, socket) in new {
            let cgroup = self
                .cgroup(&socket)
                .or_else(|| socket_unit(&socket_units, protocol, &socket));
            let cgroup = cgroup.unwrap_or_default();
            let unit = unit_of_container(&containers, cgroup, socket.address.port());
            let owner = Owner::of(unit.unwrap_or(cgroup), |unit| {
                fs::exists(receipts.join(unit.as_str())).unwrap_or(true)
            });
            self.owners.insert((protocol, socket), owner);
        }
        // a unit that has ended meanwhile has no cgroup, and its socket would pass for the machine's
        self.forget_closed().map(drop)
    }

    /// Forgets the owners of closed sockets, and returns all sockets that are open now.
    fn forget_closed(&mut self) -> io::Result<BTreeSet<(Protocol, Socket)>> {
        let present = BTreeSet::from_iter(sockets::list()?);
        self.owners.retain(|socket, _| present.contains(socket));
        Ok(present)
    }

    /// Returns the path of a socket's cgroup. None if the cgroup is gone, or is systemd's own:
    /// systemd creates the sockets of `.socket` units.
    fn cgroup(&self, socket: &Socket) -> Option<&str> {
        let path = self.cgroups.get(&socket.cgroup?)?;
        (path != "init.scope").then_some(path)
    }
}

/// Returns the unit whose container has a socket, or for whose container Docker listens.
fn unit_of_container<'a>(
    containers: &'a ContainerUnits,
    cgroup: &str,
    port: u16,
) -> Option<&'a str> {
    if cgroup.ends_with("/docker.service") {
        return containers.publisher(port);
    }
    let found = cgroup
        .split('/')
        .find_map(|name| containers.find_group(name));
    found.map(|(_, unit)| unit)
}

fn unsupported() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "it needs Linux 5.8 or later with cgroup v2 to tell the ports of units from its own",
    )
}

fn read_cgroups() -> io::Result<BTreeMap<u64, String>> {
    let mut mounts = CGROUP_MOUNTS.into_iter().map(Path::new);
    let root = mounts
        .find(|it| it.join("cgroup.controllers").exists())
        .ok_or_else(unsupported)?;
    let (mut paths, mut unread) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(directory) = unread.pop() {
        for entry in
            os::file::entries(directory).filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir()))
        {
            let path = entry.path();
            paths.insert(
                entry.ino(),
                path.strip_prefix(root)
                    .unwrap_or(&path)
                    .display()
                    .to_string(),
            );
            unread.push(path);
        }
    }
    Ok(paths)
}

/// Finds a socket among lines such as `[::]:22 Stream ssh.socket ssh.service`.
fn socket_unit<'a>(listing: &'a str, protocol: Protocol, socket: &Socket) -> Option<&'a str> {
    let wanted = socket.address.to_string();
    listing
        .lines()
        .find_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
            [address, kind, unit, ..] => {
                // an interface may follow the address
                let is_same = address.split('%').next() == Some(&wanted);
                (is_same && (kind == "Stream") == (protocol == Protocol::Tcp)).then_some(unit)
            }
            _ => None,
        })
}
