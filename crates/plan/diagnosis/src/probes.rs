//! Which ports are tried, and from where.
//!
//! The machines form a ring in the order of their IDs, and the next two try the ports of each. The work of
//! one machine is therefore the same in a cluster of any size.
//!
//! A copy is a unit on one machine. Its port is an endpoint. A path is the same port on another
//! machine, where the unit may run after a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use model::condition::{Condition, FRONT_SERVICE, SiteCheck, Subject};
use model::domain::PORT_NAME;
use model::endpoints::{Availability, UnitCopy};
use model::requirements::ANY_AUTO_PORT;
use model::{Cluster, Kind, Machine, MachineId, Requirements, glob};
use unitfile::{UnitName, UnitType};

/// The number of other machines that try a port.
const CLIENTS: usize = 2;

/// The number of ports without a listener that are tried on one machine. More would look like a scan.
const MAX_PATHS: usize = 16;

/// A port on which a unit should answer.
pub(crate) struct EndpointProbe<'a> {
    pub(crate) copy: &'a UnitCopy<'a>,
    pub(crate) address: SocketAddr,
    pub(crate) subject: Subject,
    /// The other machines that try it. The unit's own machine tries it as well.
    pub(crate) clients: Vec<&'a MachineId>,
    /// Whether the front sends the requests of a domain to it.
    pub(crate) is_backend: bool,
    /// Whether it is a socket that would start its service. It is not tried then.
    pub(crate) would_activate: bool,
}

impl EndpointProbe<'_> {
    /// Whether the unit can be ready before it listens, because no health check tries the port.
    pub(crate) fn may_listen_late(&self) -> bool {
        let check = self.copy.requirements.health_check.as_ref();
        check.is_none_or(|check| {
            !check
                .with_ports(&self.copy.state.ports)
                .tries_port(self.address.port())
        })
    }
}

/// A port at which a front expects visitors.
pub(crate) struct FrontProbe<'a> {
    pub(crate) machine: &'a MachineId,
    pub(crate) address: SocketAddr,
    pub(crate) clients: Vec<&'a MachineId>,
}

/// A port that units would use after a failover.
pub(crate) struct PathProbe<'a> {
    pub(crate) machine: &'a MachineId,
    pub(crate) address: SocketAddr,
    pub(crate) clients: Vec<&'a MachineId>,
    pub(crate) units: Vec<&'a UnitName>,
}

/// A port that services would need on their next machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MovingPort {
    /// [`ANY_AUTO_PORT`] stands for all ports of `Port=NAME:auto`.
    number: u16,
    /// See [`EndpointProbe::is_backend`].
    is_backend: bool,
}

pub(crate) struct Probes<'a> {
    cluster: &'a Cluster,
    pub(crate) copies: Vec<UnitCopy<'a>>,
    /// The machines that run units.
    ring: Vec<&'a MachineId>,
    /// Those of them that run the front.
    fronts: Vec<&'a MachineId>,
}

impl<'a> Probes<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        Probes::around(cluster, &|_| true)
    }

    /// Prepares the probes of the selected units. It includes the other instances of their services
    /// and the units with fixed ports, because the result depends on the ports that these occupy.
    pub(crate) fn around(cluster: &'a Cluster, is_selected: &dyn Fn(&UnitName) -> bool) -> Self {
        let with_ports = cluster.units.values().filter(|unit| {
            unit.requirements
                .iter()
                .any(|options| !options.ports.is_empty())
        });
        let selected = cluster.unit_states.keys().filter(|unit| is_selected(unit));
        let services = BTreeSet::from_iter(
            selected
                .chain(with_ports.map(|unit| &unit.name))
                .map(UnitName::prefix),
        );
        let workers = cluster
            .machines
            .values()
            .filter(|machine| !machine.witness && !machine.leaving);
        let ring = Vec::from_iter(workers.map(|machine| &machine.id));
        let front = Subject::Helper(FRONT_SERVICE.to_owned());
        let runs_front = |id: &&MachineId| cluster.condition(id, &front).is_some();
        let fronts = Vec::from_iter(ring.iter().copied().filter(runs_front));
        Probes {
            cluster,
            copies: if cluster.has_checks() {
                cluster.copies_of(&|unit| services.contains(unit.prefix()))
            } else {
                Vec::new()
            },
            fronts,
            ring,
        }
    }

    pub(crate) fn has_front(&self) -> bool {
        !self.fronts.is_empty()
    }

    pub(crate) fn has_several_machines(&self) -> bool {
        self.ring.len() > 1
    }

    pub(crate) fn front_ports(&self) -> Vec<FrontProbe<'a>> {
        let mut probes = Vec::new();
        let is_backend = false;
        for &machine in &self.fronts {
            let Ok(ip) = self.cluster.machines[machine].address.parse::<IpAddr>() else {
                continue;
            };
            let conditions = self.cluster.conditions.get(machine).into_iter().flatten();
            probes.extend(conditions.filter_map(|(subject, _)| match subject {
                Subject::FrontPort(port) => Some(FrontProbe {
                    machine,
                    address: (ip, *port).into(),
                    clients: self.clients_of(machine, is_backend),
                }),
                _ => None,
            }));
        }
        probes
    }

    pub(crate) fn endpoints(&self) -> Vec<EndpointProbe<'_>> {
        let mut probes = Vec::new();
        for copy in self.serving() {
            let own_address = copy
                .requirements
                .addresses
                .first()
                .map(|address| address.ip());
            let Some(ip) = own_address.or_else(|| self.address_of(copy.machine)) else {
                continue;
            };
            probes.extend(copy.requirements.ports.iter().map(|port| {
                let is_backend = is_backend(&copy.requirements, &port.name);
                let address = (ip, port.number).into();
                EndpointProbe {
                    copy,
                    address,
                    subject: self.subject_of(copy, address),
                    clients: self.clients_of(&copy.machine.id, is_backend),
                    is_backend,
                    would_activate: self.would_activate(copy),
                }
            }));
        }
        probes
    }

    fn subject_of(&self, copy: &UnitCopy<'_>, address: SocketAddr) -> Subject {
        if self.has_front()
            && copy
                .requirements
                .site_ports()
                .any(|port| port == address.port())
        {
            Subject::Site(Box::new(SiteCheck::new(copy, address)))
        } else {
            Subject::Endpoint(address)
        }
    }

    /// Returns a probe for each port that a service would use after a failover, on each machine
    /// that could take the service and has no unit on that port.
    ///
    /// For example, web@1 on m1 and web@2 on m2 listen on port 8080. That port is then tried on m3,
    /// to find a firewall or a foreign listener before m1 fails. Only the [`MAX_PATHS`] highest
    /// ports are tried.
    pub(crate) fn paths(&self) -> Vec<PathProbe<'_>> {
        let mut taken: BTreeSet<(&MachineId, u16)> = BTreeSet::new();
        for copy in &self.copies {
            for port in &copy.requirements.ports {
                taken.insert((&copy.machine.id, port.number));
            }
        }
        let moving_ports = self.moving_ports();
        let mut probes = Vec::new();
        for (port, services) in moving_ports.iter().rev().take(MAX_PATHS) {
            for &id in &self.ring {
                if taken.contains(&(id, port.number)) {
                    continue;
                }
                let arriving = services
                    .values()
                    .filter(|copy| self.would_bring_port_to(copy, id));
                let units = Vec::from_iter(arriving.map(|copy| copy.unit));
                if !units.is_empty()
                    && let Some(ip) = self.address_of(&self.cluster.machines[id])
                {
                    probes.push(PathProbe {
                        machine: id,
                        address: (ip, port.number).into(),
                        clients: self.clients_of(id, port.is_backend),
                        units,
                    });
                }
            }
        }
        probes
    }

    /// Returns the services that would take each port along: one instance of each, by the prefix of
    /// its name.
    fn moving_ports(&self) -> BTreeMap<MovingPort, BTreeMap<&str, &UnitCopy<'_>>> {
        let mut users: BTreeMap<MovingPort, BTreeMap<&str, &UnitCopy<'_>>> = BTreeMap::new();
        for copy in self
            .serving()
            .filter(|copy| takes_its_port_along(&copy.requirements))
        {
            for port in &copy.requirements.ports {
                let is_auto = copy.requirements.auto_ports.contains(&port.name);
                if !is_auto && self.only_announces(copy, port.number) {
                    continue;
                }
                let moving = MovingPort {
                    number: if is_auto { ANY_AUTO_PORT } else { port.number },
                    is_backend: is_backend(&copy.requirements, &port.name),
                };
                let services = users.entry(moving).or_default();
                services.entry(copy.unit.prefix()).or_insert(copy);
            }
        }
        users
    }

    /// Whether a copy could fail over to a machine, and would need its port to be free there.
    fn would_bring_port_to(&self, copy: &UnitCopy<'_>, id: &MachineId) -> bool {
        let machine = &self.cluster.machines[id];
        copy.machine.id != *id
            && self.cluster.is_suitable(machine, &copy.requirements)
            && self.cluster.lack(id, &copy.requirements).is_none()
            && !follows_unit_on(self.cluster, &copy.requirements, id)
    }

    /// Whether a unit's port is served by a program that would not move with it, such as the machine's own
    /// web server or a global unit. The unit expects that program on its next machine, not a free port.
    fn only_announces(&self, copy: &UnitCopy<'_>, port: u16) -> bool {
        let conditions = self.cluster.conditions.get(&copy.machine.id);
        let Some((conditions, ip)) = conditions.zip(self.address_of(copy.machine)) else {
            return false;
        };
        let answers = conditions
            .get(&self.subject_of(copy, (ip, port).into()))
            .is_some_and(Condition::is_true);
        // only a machine that cannot tell who listens publishes `Subject::Listeners`
        let knows_listeners = !conditions.contains_key(&Subject::Listeners);
        // empty if the listener is no unit of the cluster, in which case it stays, too
        let mut listening_units = conditions
            .keys()
            .filter_map(|subject| subject.listener_on(port));
        let stays = |name: &str| {
            let unit = self.cluster.units.get(name);
            unit.and_then(|unit| unit.requirements.as_deref())
                .is_some_and(stays_on_its_machine)
        };
        answers && knows_listeners && listening_units.all(stays)
    }

    /// Returns the copies with ports that should answer. It includes both versions of a blue-green
    /// update, so that the rollout can compare them.
    fn serving(&self) -> impl Iterator<Item = &UnitCopy<'a>> {
        self.copies
            .iter()
            .filter(|copy| {
                copy.availability.is_listed() || copy.availability == Availability::PassedOver
            })
            .filter(|copy| !copy.requirements.ports.is_empty())
    }

    fn address_of(&self, machine: &Machine) -> Option<IpAddr> {
        model::names::machine_addresses(self.cluster, machine)
            .first()
            .copied()
    }

    /// Returns the machines that try the ports of `machine`: in the ring m1 to m4, those of m3 are
    /// tried by m4 and m1. For a backend, the ring has only the fronts, if there are any.
    fn clients_of(&self, machine: &MachineId, is_backend: bool) -> Vec<&'a MachineId> {
        let ring = if is_backend && !self.fronts.is_empty() {
            &self.fronts
        } else {
            &self.ring
        };
        let (before, after) = ring.split_at(ring.partition_point(|id| *id <= machine));
        after
            .iter()
            .chain(before)
            .copied()
            .filter(|id| *id != machine)
            .take(CLIENTS)
            .collect()
    }

    fn would_activate(&self, copy: &UnitCopy<'_>) -> bool {
        let service_is_ready = || {
            let kind = Kind::of(copy.unit, &self.cluster.files.get(&copy.state.hash)?.file);
            Some(
                self.cluster
                    .unit_states
                    .get(kind.activated_unit()?)?
                    .get(&copy.machine.id)?
                    .is_ready(),
            )
        };
        copy.unit.unit_type() == UnitType::Socket && service_is_ready() != Some(true)
    }
}

fn is_backend(unit: &Requirements, port_name: &str) -> bool {
    !unit.domains.is_empty() && port_name == PORT_NAME
}

/// Whether the unit may move, and its port can be tried on other machines in advance. That excludes
/// containers, whose engine adds firewall rules of its own, and units with `Address=`, because the
/// other machines do not have that address yet.
fn takes_its_port_along(unit: &Requirements) -> bool {
    let is_engine = |subject: &Subject| match subject {
        Subject::Program(name) => name.ends_with("docker") || name.ends_with("podman"),
        _ => false,
    };
    let is_container = unit.is_quadlet || unit.needs.iter().any(|need| is_engine(&need.subject));
    !stays_on_its_machine(unit) && !is_container && unit.addresses.is_empty()
}

fn stays_on_its_machine(unit: &Requirements) -> bool {
    unit.global || unit.sticky || unit.machine_id.is_some()
}

/// Whether a machine already has a unit that this unit names in `MachineOf=`. The port may then
/// belong to that unit, so a listener there is not a conflict.
fn follows_unit_on(cluster: &Cluster, unit: &Requirements, machine: &MachineId) -> bool {
    unit.peers.iter().any(|peer| {
        let pattern = peer.pattern();
        let mut scheduled = cluster.schedule.get(machine).into_iter().flatten();
        scheduled.any(|(name, _)| glob::matches(&pattern, name.as_str()))
    })
}
