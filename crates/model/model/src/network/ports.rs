//! The ports of each machine, as far as the records know them.
//!
//! While the private network is *active*, its packet filter blocks the declared ports for outsiders.
//! A *closed* network also blocks the ports that no unit file names.

use std::collections::{BTreeMap, BTreeSet};

use super::SSH_PORT;
use crate::condition::Subject;
use crate::requirements::Exposure;
use crate::{Cluster, MachineId};

/// Ports by the name of the unit that has them.
pub type UnitPorts = BTreeMap<String, BTreeSet<u16>>;

/// The ports of a machine's units that no `PublicPort=` opens to everyone. That of SSH is left out.
#[derive(Debug, Default)]
pub struct MachinePorts {
    /// Those that the unit files name. Every active network closes them.
    pub declared: UnitPorts,
    /// Those on which the machine has found the units listening. A closed network closes them too.
    pub listening: UnitPorts,
}

impl MachinePorts {
    /// The declared ports of all units.
    pub fn all_declared(&self) -> BTreeSet<u16> {
        self.declared.values().flatten().copied().collect()
    }
}

impl Cluster {
    /// Returns the ports of each registered machine.
    pub fn private_ports(&self) -> BTreeMap<&MachineId, MachinePorts> {
        let mut exposures: BTreeMap<&MachineId, Vec<(&str, Exposure)>> = BTreeMap::new();
        for (unit, states) in &self.unit_states {
            for (id, state) in states {
                if let Some(record) = self.files.get(&state.hash) {
                    let exposure = Exposure::of(unit, &record.file, &state.ports);
                    exposures
                        .entry(id)
                        .or_default()
                        .push((unit.as_str(), exposure));
                }
            }
        }
        let ids = self.machines.keys();
        ids.map(|id| {
            (
                id,
                self.ports_of(id, &exposures.remove(id).unwrap_or_default()),
            )
        })
        .collect()
    }

    /// Sorts the ports of one machine's units. If `a` opens port 80 to everyone and `b` declares it
    /// as private, the port is neither public nor private on the machine. It is then missing from
    /// `declared`, but may be in `listening`.
    fn ports_of(&self, machine: &MachineId, units: &[(&str, Exposure)]) -> MachinePorts {
        let mut all = Exposure::default();
        for (_, exposure) in units {
            all.add(exposure.clone());
        }
        let private = BTreeSet::from_iter(all.private());
        let public = BTreeSet::from_iter(all.public());
        let add = |ports: &mut UnitPorts, unit: &str, port: u16| {
            if port != SSH_PORT && !public.contains(&port) {
                ports.entry(unit.to_owned()).or_default().insert(port);
            }
        };
        let mut found = MachinePorts::default();
        for (unit, exposure) in units {
            for port in exposure.private().filter(|port| private.contains(port)) {
                add(&mut found.declared, unit, port);
            }
        }
        let conditions = self.conditions.get(machine);
        for subject in conditions.into_iter().flat_map(|all| all.keys()) {
            if let Subject::Listener(unit, ports) = subject {
                ports
                    .into_iter()
                    .for_each(|port| add(&mut found.listening, unit, port));
            }
        }
        found
    }
}
