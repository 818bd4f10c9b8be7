//! Which copies of units take requests, and where. Endpoints and [names](crate::names) follow from it.
//!
//! A *copy* is a unit on one machine, so a global unit has many. A copy is *listed* if clients are
//! sent to it.

mod endpoint;
mod index;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use unitfile::{UnitName, UnitType};

use crate::condition::{Cause, Subject};
use crate::stand_in::Switch;
use crate::{Activity, Cluster, Kind, Machine, MachineId, Requirements, UnitState};

pub use endpoint::Endpoint;
pub use index::{Affected, InstanceIndex, NamesOf};

/// A unit on one registered machine.
#[derive(Debug, Clone)]
pub struct UnitCopy<'a> {
    /// The unit.
    pub unit: &'a UnitName,
    /// The machine.
    pub machine: &'a Machine,
    /// What the machine reports.
    pub state: &'a UnitState,
    /// The options of the version that the machine runs. During an update it is not the latest.
    /// Its ports include those that the machine has chosen.
    pub requirements: Arc<Requirements>,
    /// Whether clients are sent to it.
    pub availability: Availability,
}

/// Whether clients are sent to a copy of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// It is ready.
    Ready,
    /// It runs, but other copies of its service take its requests. It is about to stop.
    Withdrawn,
    /// It is ready, but the other version of a blue-green update takes its requests.
    PassedOver,
    /// It is withdrawn or passed over, but takes requests because no copy of its service is ready.
    LastResort,
    /// It is not ready.
    Down,
}

impl Availability {
    /// Whether the copy is among the endpoints and names.
    pub fn is_listed(self) -> bool {
        matches!(self, Availability::Ready | Availability::LastResort)
    }

    fn of(state: &UnitState, machine: &Machine) -> Availability {
        let is_running = state.is_ready();
        // a machine that leaves publishes no further states
        if state.withdrawn || (is_running && machine.leaving) {
            Availability::Withdrawn
        } else if is_running {
            Availability::Ready
        } else {
            Availability::Down
        }
    }
}

impl Cluster {
    /// Returns the copies of all units, ordered by unit and machine.
    pub fn copies(&self) -> Vec<UnitCopy<'_>> {
        self.copies_of(&|_| true)
    }

    /// Returns the copies of some units. The instances of a template must be selected together.
    /// Whether one is a last resort depends on the others.
    pub fn copies_of(&self, is_selected: &dyn Fn(&UnitName) -> bool) -> Vec<UnitCopy<'_>> {
        let mut copies = Vec::new();
        for (unit, states) in self
            .unit_states
            .iter()
            .filter(|(unit, _)| is_selected(unit))
        {
            copies.extend(states.iter().filter_map(|(id, state)| {
                let machine = self.machines.get(id)?;
                let mut requirements = self.running_version(unit, state)?;
                if !state.ports.is_empty() {
                    requirements = Arc::new(requirements.with_ports(&state.ports));
                }
                Some(UnitCopy {
                    unit,
                    machine,
                    state,
                    requirements,
                    availability: if self.has_unhealthy_service(unit, state, id) {
                        Availability::Down
                    } else {
                        Availability::of(state, machine)
                    },
                })
            }));
        }
        // in a blue-green update, only one of the two versions takes requests
        let switch = Switch::new(self);
        for copy in &mut copies {
            if copy.availability == Availability::Ready
                && switch.passes_over(copy.unit, copy.state, copy.requirements.update_order)
            {
                copy.availability = Availability::PassedOver;
            }
        }
        // a service without a ready copy falls back on its withdrawn and passed-over copies
        let ready = copies
            .iter()
            .filter(|copy| copy.availability == Availability::Ready);
        let served: BTreeSet<_> = ready.map(|copy| service(copy.unit)).collect();
        for copy in &mut copies {
            if matches!(
                copy.availability,
                Availability::Withdrawn | Availability::PassedOver
            ) && !served.contains(&service(copy.unit))
            {
                copy.availability = Availability::LastResort;
            }
        }
        copies
    }

    /// The addresses of the sites that a machine has found to ignore requests.
    pub fn unanswered_sites(&self, machine: &MachineId) -> BTreeSet<SocketAddr> {
        let conditions = self.conditions.get(machine).into_iter().flatten();
        let sites = conditions.filter_map(|(subject, condition)| match subject {
            Subject::Site(site) if condition.cause() == Cause::Unanswered => Some(site.address),
            _ => None,
        });
        sites.collect()
    }

    /// Whether the unit is a socket whose service is unhealthy. A socket stays listed while its service
    /// is down or starting: a request is what starts the service.
    fn has_unhealthy_service(&self, unit: &UnitName, state: &UnitState, id: &MachineId) -> bool {
        let service_state = || {
            let kind = Kind::of(unit, &self.files.get(&state.hash)?.file);
            self.unit_states.get(kind.activated_unit()?)?.get(id)
        };
        unit.unit_type() == UnitType::Socket
            && service_state().is_some_and(|state| state.activity() == Activity::Unhealthy)
    }

    fn running_version(&self, name: &UnitName, state: &UnitState) -> Option<Arc<Requirements>> {
        if let Some(unit) = self.units.get(name).filter(|unit| unit.hash == state.hash) {
            return unit.requirements.clone();
        }
        let file = &self.files.get(&state.hash)?.file;
        Some(Arc::new(Requirements::from_unit_file(name, file)))
    }
}

/// What the instances of a template have in common.
fn service(unit: &UnitName) -> (&str, &str) {
    (unit.prefix(), unit.suffix())
}

impl UnitCopy<'_> {
    /// Returns an endpoint for each `Port=`; none unless the copy is listed.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let own_address = self.requirements.addresses.first();
        let own_address = own_address
            .map(|address| address.ip())
            .or(self.machine.network_address());
        let own_address = own_address.map(|ip| ip.to_string());
        let address = own_address.as_ref().unwrap_or(&self.machine.address);
        // a machine may register any text, and clients copy endpoints into configuration files
        let is_plain = |c: char| c.is_ascii_alphanumeric() || ".:-_".contains(c);
        if !self.availability.is_listed() || address.is_empty() || !address.chars().all(is_plain) {
            return Vec::new();
        }
        let endpoints = self.requirements.ports.iter().map(|port| Endpoint {
            unit: self.unit.to_string(),
            machine_id: self.machine.id.to_string(),
            hostname: self.machine.hostname.clone(),
            address: address.clone(),
            port: port.number,
            port_name: port.name.clone(),
        });
        endpoints.collect()
    }
}
