//! Which machines cannot provide the `VolumeSize=` of a replicated volume.

use std::fmt;

use unitfile::{UnitFile, UnitName};

use super::{REPLICAS, VolumeName, VolumeRecords};
use crate::requirements::is_replicated;
use crate::resources::format_size;
use crate::{Cluster, MachineId, Requirements};

/// A machine whose disk has no room for an image of the wanted size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    /// The machine.
    pub machine: MachineId,
    /// The volume.
    pub volume: VolumeName,
    /// The wanted size in bytes.
    pub size: u64,
    /// The largest image that the machine could have.
    pub possible: u64,
    /// Whether the machine has a smaller image. The volume then keeps its size.
    pub has_image: bool,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (machine, volume) = (self.machine.short(), &self.volume);
        let [size, possible] = [self.size, self.possible].map(format_size);
        let effect = if self.has_image {
            "cannot grow to"
        } else {
            "cannot get an image of"
        };
        write!(
            f,
            "{volume} {effect} {size}: machine {machine} has room for {possible}; free space in \
             /var/lib/fleet-volumes there, or lower VolumeSize="
        )
    }
}

impl VolumeRecords {
    /// Returns the shortfall if a machine has no room for an image of `size` bytes. `None` if it
    /// has, or if its room is unknown, as with 1.3.0.
    pub fn shortfall(
        &self,
        name: &VolumeName,
        machine: &MachineId,
        size: u64,
    ) -> Option<Shortfall> {
        let inventory = self.inventories.get(machine)?;
        let image = inventory.images.get(name).copied();
        let possible = inventory.room?.saturating_add(image.unwrap_or(0));
        (possible < size).then(|| Shortfall {
            machine: machine.clone(),
            volume: name.clone(),
            size,
            possible,
            has_image: image.is_some(),
        })
    }
}

/// The registered machines that a volume needs, and that cannot provide a size. The volume need not
/// exist yet.
///
/// A volume needs its holder and the machines of its replicas. Until replicas are chosen, it also
/// needs enough candidates: a full disk is reported if it is one of three, but not one of four.
pub fn shortfalls(cluster: &Cluster, name: &VolumeName, size: u64) -> Vec<Shortfall> {
    let (records, record) = (&cluster.volumes, cluster.volumes.managed(name));
    let machines = cluster.machines.values();
    let candidates = Vec::from_iter(
        machines.filter(|machine| !machine.witness && records.can_replicate(&machine.id)),
    );
    let mut all = Vec::from_iter(
        candidates
            .iter()
            .filter_map(|machine| records.shortfall(name, &machine.id, size)),
    );
    let candidates_with_room = candidates.len() - all.len();
    let has_replicas = record.is_some_and(|record| !record.replicas.is_empty());
    if !has_replicas && candidates_with_room <= REPLICAS {
        return all;
    }
    let is_chosen = |id: &MachineId| {
        record.is_some_and(|record| record.machine == *id || record.replicas.contains(id))
    };
    all.retain(|shortfall| is_chosen(&shortfall.machine));
    all
}

/// The shortfalls that a unit would have with a file.
pub fn shortfalls_of(cluster: &Cluster, unit: &UnitName, file: &UnitFile) -> Vec<Shortfall> {
    if !is_replicated(file) || unit.is_template() {
        return Vec::new();
    }
    let Some(volumes) = Requirements::from_unit_file(unit, file).volumes else {
        return Vec::new();
    };
    match (volumes.names.first(), volumes.mode.size()) {
        (Some(name), Some(size)) => shortfalls(cluster, name, size),
        _ => Vec::new(),
    }
}
