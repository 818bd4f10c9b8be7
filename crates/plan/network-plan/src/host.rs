//! What the filter must know of the machine: who listens on it, and what its bridges are for.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use model::address::IpNetwork;
use model::condition::FRONT_SERVICE;
use unitfile::UnitName;

use crate::Mesh;

/// Name prefixes of scopes that hide which unit started their processes: those of
/// containers, `systemd-run --scope`, and the sessions of `su` and `PAMName=`.
const ANONYMOUS_SCOPES: [&str; 6] = [
    "docker-",
    "libpod-",
    "podman-",
    "nerdctl-",
    "run-",
    "session-c",
];
const ENGINES: [&str; 6] = [
    "docker.service",
    "snap.docker.dockerd.service",
    "containerd.service",
    "podman.service",
    // the parents of containers if systemd does not manage their cgroups
    "docker",
    "libpod_parent",
];

/// The machine, apart from the cluster.
#[derive(Debug, Default)]
pub struct Host {
    /// The ports in the configuration of its SSH server.
    pub ssh_ports: BTreeSet<u16>,
    /// Whether it has another use for the range. Only the addresses of members are protected then.
    pub has_collision: bool,
    /// Its bridges that have ports.
    pub bridges: Vec<Bridge>,
    /// Its sockets. Only a closed network and the front need them.
    pub listeners: BTreeSet<Listener>,
}

/// A bridge of the machine.
#[derive(Debug)]
pub struct Bridge {
    /// The name of the interface.
    pub name: String,
    /// Whether it has a port other than a veth device, or a default route.
    pub leads_elsewhere: bool,
    /// The destinations of its routes.
    pub networks: Vec<IpNetwork>,
}

impl Bridge {
    /// Whether it connects only containers of this machine. A bridge may also be the machine's uplink.
    pub(crate) fn is_for_containers(&self, mesh: &Mesh) -> bool {
        let mut members = mesh.others.values().filter_map(|remote| remote.endpoint);
        let reaches = |member: SocketAddr| self.networks.iter().any(|it| it.contains(member.ip()));
        !self.leads_elsewhere && !members.any(reaches)
    }
}

/// A socket that takes connections or datagrams from anyone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listener {
    /// Its protocol.
    pub protocol: Protocol,
    /// Its own address.
    pub address: SocketAddr,
    /// Who has created it.
    pub owner: Owner,
}

/// The protocol of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// Who has created a socket.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// A service of the machine, a user who has logged in, or the kernel.
    Machine,
    /// The front.
    Front,
    /// This unit, which is the cluster's or may work for one of the cluster's.
    Unit(String),
}

impl Owner {
    /// The owner of the sockets in a cgroup, such as `system.slice/web.service/worker`.
    pub fn of(cgroup: &str, is_of_cluster: impl Fn(&UnitName) -> bool) -> Owner {
        let unit_of_cluster = |name: &str| {
            let unit = UnitName::parse(name).ok()?;
            let template = unit.template();
            Some(unit)
                .into_iter()
                .chain(template)
                .find(&is_of_cluster)
                .map(|unit| unit.to_string())
        };
        let is_anonymous = |name: &&str| {
            let scope = name.strip_suffix(".scope").unwrap_or_default();
            ENGINES.contains(name)
                || ANONYMOUS_SCOPES
                    .iter()
                    .any(|start| scope.starts_with(start))
        };
        // systemd puts `_` before a name that a file of the kernel could have, such as cpu.service
        let names = || {
            cgroup
                .rsplit('/')
                .map(|name| name.strip_prefix('_').unwrap_or(name))
        };
        if names().any(|name| name == FRONT_SERVICE) {
            return Owner::Front;
        }
        names()
            .find_map(unit_of_cluster)
            .or_else(|| names().find(is_anonymous).map(str::to_owned))
            .map_or(Owner::Machine, Owner::Unit)
    }
}
