//! Which machines reach each other through the cluster's network.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::{Cluster, MachineId};

impl Cluster {
    /// Whether all registered machines reach each other through the network.
    pub fn is_fully_connected(&self) -> bool {
        let all = || self.machines.values();
        all().next().is_some() && all().all(|from| all().all(|to| from.reaches(to)))
    }

    /// Whether `machine` itself is the cause of its broken tunnels: `unreachable` has all other
    /// registered machines, and two of those reach each other.
    pub fn is_cut_off(&self, machine: &MachineId, unreachable: &BTreeSet<MachineId>) -> bool {
        let others = || self.machines.values().filter(|other| other.id != *machine);
        others().all(|other| unreachable.contains(&other.id))
            && others().any(|a| others().any(|b| a.id != b.id && a.reaches(b) && b.reaches(a)))
    }

    /// The values of `Address=` in all units.
    pub fn unit_addresses(&self) -> BTreeSet<IpAddr> {
        let requirements = self
            .units
            .values()
            .filter_map(|unit| unit.requirements.as_ref());
        requirements
            .flat_map(|requirements| &requirements.addresses)
            .map(|address| address.ip())
            .collect()
    }
}
