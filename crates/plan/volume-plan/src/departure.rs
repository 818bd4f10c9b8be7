//! Lets the machines of a replicated volume shut down in any order; see [`VolumeRecord::departed`].
//! The *holder* is the machine with the valid data.
//!
//! The last machines to shut down have no majority, so the holder may lose its lease while its
//! units still write. That is safe only if no replica can take over:
//!
//! 1. A machine that shuts down lists itself as *departed*. The holder does so too, because it
//!    keeps a replica if the volume moves.
//! 2. A departed machine takes over only if its replica is known to have all writes. Once all
//!    replicas have departed, the holder can stop its units without a lease.
//! 3. A machine that returns stays on the list until the holder removes it.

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

/// Returns the machines that the holder leaves on the list in step 3: machines that are shutting
/// down, and replicas that are offline. `cluster` must have their registrations.
pub fn still_departed(record: &VolumeRecord, cluster: &Cluster) -> BTreeSet<MachineId> {
    let is_away = |id: &&MachineId| match cluster.machines.get(*id) {
        Some(machine) => machine.leaving,
        None => record.replicas.contains(*id),
    };
    record.departed.iter().filter(is_away).cloned().collect()
}
