//! Lets the machines of a replicated volume shut down in any order; see [`VolumeRecord::departed`].
//! The *holder* is the machine with the valid data.
//!
//! The last machines to shut down have no majority, so the holder can tell nothing to the records. The
//! other machines therefore say in advance that they leave first. They do not take over after their
//! return, and the holder can finish its work without a lease.

use std::collections::BTreeSet;

use model::volume::VolumeRecord;
use model::{Cluster, MachineId};

/// Returns the record with which a machine announces its shutdown; none if that is not needed.
pub fn announce(record: &VolumeRecord, machine: &MachineId) -> Option<VolumeRecord> {
    let has_data = record.machine == *machine || record.replicas.contains(machine);
    let is_replicated = record.has_image() && !record.ended;
    let mut next = record.clone();
    let is_new = next.departed.insert(machine.clone());
    (has_data && is_replicated && is_new).then_some(next)
}

/// Returns the machines that still count as departed. `cluster` must have their registrations.
pub fn still_departed(record: &VolumeRecord, cluster: &Cluster) -> BTreeSet<MachineId> {
    let is_away = |id: &&MachineId| match cluster.machines.get(*id) {
        Some(machine) => machine.leaving,
        None => record.replicas.contains(*id),
    };
    record.departed.iter().filter(is_away).cloned().collect()
}
