//! The `[X-Fleet]` section of a unit file: what a unit requires of its machine.
//!
//! `options` is the table of all options. "Add an option" in `docs/internals/extending.md` has the
//! steps.

mod error;
mod exposure;
mod expression;
mod files;
mod health_check;
mod instances;
mod option;
mod options;
mod parse;
mod port;
mod port_range;
mod references;
mod section;
mod selector;
mod spelling;
mod ties;
mod update_action;
mod update_order;
mod update_policy;
mod validate;
mod values;
mod volumes;

use std::collections::BTreeSet;
use std::fmt;

use crate::address::UnitAddress;
use crate::content::Digest;
use crate::quadlet::PodmanVersion;
use crate::volume::{VolumeMode, VolumeName, Volumes};
use crate::{MachineId, Namespace, Resources};

pub use error::{FilesError, RequirementsError, VolumeError};
pub use exposure::Exposure;
pub use expression::{Expression, ExpressionError};
pub use files::check_named_paths;
pub use health_check::{HealthAction, HealthCheck, Probe, ProbeAddress};
pub use instances::{instance_file, instances, with_instances};
pub use option::{FleetOption, Property, Syntax};
pub use options::*;
pub use port::{ANY_AUTO_PORT, AUTO_PORT_RANGE, AutoPorts, Port, port_variable};
pub use port_range::PortRange;
pub use references::TemplateReference;
pub use selector::MachineSelector;
pub use spelling::standard_spelling;
pub use ties::{stop_dependencies, ties};
pub use update_action::{UpdateAction, can_reload};
pub use update_order::UpdateOrder;
pub use update_policy::UpdatePolicy;
pub use validate::validate;
pub use values::{DEFAULT_WEIGHT, MAX_INSTANCES, MAX_SETTLE_TIME};
pub(crate) use volumes::is_replicated;

/// The options of a unit's `[X-Fleet]` section, with specifiers expanded.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Requirements {
    /// `MachineID=`: the only machine that may run the unit, by its ID or the first eight
    /// characters of the ID.
    pub machine_id: Option<String>,
    /// `MachineOf=`: units that must be assigned to the same machine.
    pub peers: Vec<Peer>,
    /// Options about the metadata of the machine.
    pub selector: MachineSelector,
    /// The first `Constraint=` that is too large to be evaluated. A unit that has one stays on its
    /// machine and cannot be placed on another.
    pub oversized_constraint: Option<String>,
    /// The first option that this release does not know: a later one has stored the unit. It stays on its
    /// machine and cannot be placed on another.
    pub unknown_option: Option<String>,
    /// `Conflicts=`: patterns of units that must not be assigned to the same machine.
    pub conflicts: Vec<String>,
    /// `Replaces=`: patterns of units that are moved away from the machine of this unit.
    pub replaces: Vec<String>,
    /// `Global=`: the unit runs on every machine that meets its requirements.
    pub global: bool,
    /// `AvoidUnits=`: patterns of units whose machines are avoided if possible, with weights.
    pub avoid_units: Vec<(i32, String)>,
    /// `MaxPerMachine=`: how many instances of the template one machine may run.
    pub max_per_machine: Option<u32>,
    /// `MemoryReservation=` and `CPUReservation=`; by default the limits that systemd enforces.
    pub reservation: Resources,
    /// `Sticky=`: the unit stays assigned to its machine while that is lost, until an operator
    /// forgets the machine.
    pub sticky: bool,
    /// `MoveDelaySec=`: how many seconds the unit stays assigned to its machine after that was
    /// lost.
    pub move_delay: u64,
    /// `Fence=`: the unit never runs on two machines at once; see [`fence`](crate::fence).
    pub fence: bool,
    /// `Address=`: the machine that runs the unit has these addresses; see
    /// [`address`](crate::address).
    pub addresses: Vec<UnitAddress>,
    /// `Port=`: the unit listens on these ports. The scheduler keeps equal ones apart.
    pub ports: BTreeSet<Port>,
    /// `Port=NAME:auto`: the names of the ports that the unit's machine chooses.
    pub auto_ports: BTreeSet<String>,
    /// `Namespace=`; see [`namespace`](crate::namespace).
    pub namespace: Option<Namespace>,
    /// `StopDelaySec=`; see [`UnitSpec::stop_delay`](crate::UnitSpec::stop_delay).
    pub stop_delay: Option<u64>,
    /// `MinReady=`: how many ready instances of the service a planned stop must leave.
    pub min_ready: Option<u32>,
    /// `HealthCheck=` and its options. They do not affect the placement of the unit.
    pub health_check: Option<Box<HealthCheck>>,
    /// `RescheduleAfter=`: the unit is moved after this many consecutive failures.
    pub reschedule_after: Option<u32>,
    /// `MoveOrder=start-first`: a moved unit keeps running on its old machine until it is ready on
    /// the new one; see [`handover`](crate::handover).
    pub start_first: bool,
    /// `UpdateOrder=`: whether a stand-in serves while the unit is updated.
    pub update_order: UpdateOrder,
    /// `VolumeShared=`: instances and versions may use the volume at the same time, on one machine.
    pub shares_volume: bool,
    /// `DomainFrom=`: the set or service whose host names the unit takes over.
    pub domain_from: Option<String>,
    /// `Domain=`: where the front serves the unit.
    pub domains: Vec<crate::domain::Domain>,
    /// `DomainBalance=` and `DomainProtocol=`.
    pub routing: crate::routing::Routing,
    /// `WaitForJobSec=`: how many seconds a running job may continue before it is replaced or moved.
    pub job_wait: Option<u64>,
    /// `FilesVersion=`: the manifest of the unit's [files](crate::files).
    pub files: Option<Digest>,
    /// The directories in which the unit keeps data; none if it has no such directory.
    pub volumes: Option<Box<Volumes>>,
    /// Whether the unit is a [Quadlet](crate::quadlet).
    pub is_quadlet: bool,
    /// The earliest version of podman that can run the unit, if it needs podman.
    pub podman: Option<PodmanVersion>,
    /// Whether the unit is a [job](crate::Kind::Job).
    pub is_job: bool,
    /// Whether systemd may skip the unit: it has `Condition...=`, `Assert...=` or `ExecCondition=`.
    pub has_conditions: bool,
    /// The templates that systemd instantiates for the unit. The machine must have their files.
    pub templates: Vec<TemplateReference>,
    /// The units whose stop stops this one on its machine. They need not exist.
    pub stops_with: Vec<unitfile::UnitName>,
    /// The units that its stop stops: those in `PropagatesStopTo=`, and the service of a socket.
    pub stops: Vec<unitfile::UnitName>,
    /// The programs, files, users and groups that the unit expects on its machine.
    pub needs: Vec<crate::condition::Need>,
}

impl Requirements {
    /// Returns the requirements of a copy whose machine has chosen these ports.
    #[must_use]
    pub fn with_ports(&self, chosen: &AutoPorts) -> Requirements {
        let mut requirements = self.clone();
        let ports = self.auto_ports.iter().filter_map(|name| {
            let (number, name) = (*chosen.get(name)?, name.clone());
            Some(Port { number, name })
        });
        requirements.ports.extend(ports);
        requirements
    }

    /// The ports to which the front sends requests.
    pub fn site_ports(&self) -> impl Iterator<Item = u16> {
        let is_served =
            |port: &&Port| !self.domains.is_empty() && port.name == crate::domain::PORT_NAME;
        self.ports.iter().filter(is_served).map(|port| port.number)
    }

    /// Whether two units on one machine may listen at the same address. One without `Address=` may use all.
    pub fn may_share_address(&self, other: &Requirements) -> bool {
        let is_common = |ip| other.addresses.iter().any(|address| address.ip() == ip);
        self.addresses.is_empty()
            || other.addresses.is_empty()
            || self.addresses.iter().any(|address| is_common(address.ip()))
    }

    /// The value of `MachineID=`, if it names another machine.
    pub fn other_machine_id(&self, machine: &MachineId) -> Option<&String> {
        let required = self.machine_id.as_ref();
        required.filter(|id| *id != machine.as_str() && *id != machine.short())
    }

    /// The names of the unit's volumes.
    pub fn volume_names(&self) -> &[VolumeName] {
        self.volumes.as_ref().map_or(&[], |volumes| &volumes.names)
    }

    /// The unit's volumes, if they follow it or are replicated.
    pub fn managed_volumes(&self) -> Option<&Volumes> {
        self.volumes
            .as_deref()
            .filter(|volumes| volumes.mode.is_managed())
    }

    /// Whether the unit has this volume with `VolumeMode=follow` or `replicate`. One such unit
    /// makes the volume managed for all units that use it.
    pub fn manages(&self, volume: &VolumeName) -> bool {
        self.managed_volumes()
            .is_some_and(|volumes| volumes.names.contains(volume))
    }

    /// The unit's volumes if it has `VolumeMode=replicate`.
    pub fn replicated_volumes(&self) -> &[VolumeName] {
        let replicated = self.managed_volumes();
        let replicated = replicated.filter(|volumes| volumes.mode.is_replicated());
        replicated.map_or(&[], |volumes| &volumes.names)
    }

    /// The volumes whose data stays behind when the unit moves. A global unit never moves.
    pub fn local_volumes(&self) -> &[VolumeName] {
        match &self.volumes {
            Some(volumes) if volumes.mode == VolumeMode::Local && !self.global => &volumes.names,
            _ => &[],
        }
    }

    /// Whether a machine must fetch more than the unit file before it can run the unit. The previous
    /// copy keeps running meanwhile.
    pub fn needs_fetch(&self) -> bool {
        self.files.is_some() || self.is_quadlet
    }
}

/// One item of `MachineOf=`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The name of a unit, or a pattern of names.
    pub name: String,
    /// Whether every unit that the pattern matches must be on the machine. By default, one of them
    /// is enough.
    pub all: bool,
}

impl Peer {
    /// Whether the name is a pattern.
    pub fn is_pattern(&self) -> bool {
        self.name.contains(['*', '?', '['])
    }

    /// The name as a pattern. A plain name becomes a pattern that matches only this name.
    pub fn pattern(&self) -> String {
        if self.is_pattern() {
            self.name.clone()
        } else {
            // In unit names, systemd uses the backslash for escapes that patterns do not have.
            self.name.replace('\\', "\\\\")
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.all, self.is_pattern()) {
            (true, _) => write!(f, "all of {}", self.name),
            (false, true) => write!(f, "any {}", self.name),
            (false, false) => f.write_str(&self.name),
        }
    }
}
