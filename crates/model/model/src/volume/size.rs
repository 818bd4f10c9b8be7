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
pub fn shortfalls(cluster: &Cluster, name: &VolumeName, size: u64) -> Vec<Shortfall> {
    let (records, record) = (&cluster.volumes, cluster.volumes.managed(name));
    let able = cluster.machines.values();
    let able = able.filter(|machine| !machine.witness && records.can_replicate(&machine.id));
    let mut all = Vec::from_iter(
        able.clone()
            .filter_map(|machine| records.shortfall(name, &machine.id, size)),
    );
    // until replicas are chosen, every shortfall is returned if too few machines remain for the
    // volume and its replicas
    let lacks_machines = able.count() - all.len() <= REPLICAS
        && record.is_none_or(|record| record.replicas.is_empty());
    let is_chosen = |id: &MachineId| {
        record.is_some_and(|record| record.machine == *id || record.replicas.contains(id))
    };
    all.retain(|shortfall| lacks_machines || is_chosen(&shortfall.machine));
    all
}

/// The shortfalls that a unit would have with a file.
pub fn shortfalls_of(cluster: &Cluster, unit: &UnitName, file: &UnitFile) -> Vec<Shortfall> {
    let find = || {
        let volumes = Requirements::from_unit_file(unit, file).volumes?;
        Some(shortfalls(
            cluster,
            volumes.names.first()?,
            volumes.mode.size()?,
        ))
    };
    let has_image = is_replicated(file) && !unit.is_template();
    has_image.then(find).flatten().unwrap_or_default()
}
