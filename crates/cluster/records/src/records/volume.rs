//! `volume/<volume>`, `replica/<machine>/<volume>`, `inventory/<machine>` and `backup/<unit>`: where the
//! data of units is.

use model::volume::{BackupRecord, Inventory, Replica, VolumeChange, VolumeName, VolumeRecord};
use model::{Cluster, MachineId, RecordChange};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

fn change(change: VolumeChange) -> Option<RecordChange> {
    Some(RecordChange::Volume(Box::new(change)))
}

/// Written by the holder and by the next machine. Each compares the revision that it has read.
impl Record for VolumeRecord {
    const PREFIX: &'static str = "volume/";
    type Id = VolumeName;

    fn change(name: VolumeName, record: Option<Stored<Self>>) -> DecodedChange {
        let mut record = record.map(|record| VolumeRecord {
            revision: record.mod_revision,
            ..record.value
        });
        record
            .iter_mut()
            .for_each(VolumeRecord::drop_outdated_fields);
        Ok(change(VolumeChange::Volume(name, record)))
    }

    fn last_known(name: VolumeName, cluster: &Cluster) -> Option<RecordChange> {
        let record = cluster.volumes.all.get(&name)?.clone();
        change(VolumeChange::Volume(name, Some(record)))
    }
}

/// Written by the machine, on its lease: the replica of a lost machine does not count.
impl Record for Replica {
    const PREFIX: &'static str = "replica/";
    type Id = (MachineId, VolumeName);

    fn change((machine, name): Self::Id, record: Option<Stored<Self>>) -> DecodedChange {
        let replica = record.map(|record| record.value);
        Ok(change(VolumeChange::Replica(name, machine, replica)))
    }
}

/// Written by the machine. The API removes volumes from the inventory of a machine that is gone.
impl Record for Inventory {
    const PREFIX: &'static str = "inventory/";
    type Id = MachineId;

    fn change(machine: MachineId, record: Option<Stored<Self>>) -> DecodedChange {
        let inventory = record.map(|record| record.value);
        Ok(change(VolumeChange::Inventory(machine, inventory)))
    }
}

/// Written by the holder of the unit's volumes.
impl Record for BackupRecord {
    const PREFIX: &'static str = "backup/";
    type Id = UnitName;

    fn change(unit: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        let record = record.map(|record| record.value);
        Ok(change(VolumeChange::Backup(unit, record)))
    }
}
