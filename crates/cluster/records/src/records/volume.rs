//! `volume/<volume>`: which machine has the valid directory of a volume.

use model::volume::{VolumeChange, VolumeName, VolumeRecord};
use model::{Cluster, RecordChange};

use super::table::volume;
use super::{DecodedChange, Record, Stored};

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
        Ok(Some(volume(VolumeChange::Volume(name, record))))
    }

    fn last_known(name: VolumeName, cluster: &Cluster) -> Option<RecordChange> {
        let record = cluster.volumes.all.get(&name)?.clone();
        Some(volume(VolumeChange::Volume(name, Some(record))))
    }
}
