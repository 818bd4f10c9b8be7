//! Finds the machines that are unstable, or lack a protocol.

use std::time::Duration;

use crate::{Cluster, Losses, Machine, MachineId};

impl Cluster {
    /// The losses of a machine if they make it unstable.
    pub fn instability(&self, machine: &MachineId, now: Duration) -> Option<Losses> {
        let losses = self.losses.get(machine).copied();
        losses.filter(|losses| losses.are_many() && losses.are_recent(now))
    }

    /// Returns a registered machine that does not support what `protocol` has added.
    pub fn machine_without(&self, protocol: u32) -> Option<&Machine> {
        let mut machines = self.machines.values();
        machines.find(|machine| !machine.protocols.include(protocol))
    }
}
