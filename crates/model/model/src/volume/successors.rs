//! Which replicas of a volume can take the place of its holder.

use std::time::Duration;

use super::records::with_highest;
use super::{Fidelity, Replica, VolumeName, VolumeRecord, VolumeRecords};
use crate::MachineId;

impl VolumeRecords {
    /// The replicas of the present generation of a volume.
    pub fn replicas_of(&self, name: &VolumeName) -> impl Iterator<Item = (&MachineId, &Replica)> {
        let tip = self.managed(name).map(|record| record.lineage().tip());
        let replicas = self.replicas.get(name).into_iter().flatten();
        replicas.filter(move |(_, replica)| {
            tip.zip(replica.state())
                .is_some_and(|(tip, state)| tip.includes(state))
        })
    }

    /// The replicas on which a volume could continue. One of an earlier generation counts if the present
    /// generation descends from it and its loss is known, as when a successor dies before its first
    /// snapshot. One that differs from the holder's data does not count.
    fn usable_replicas(&self, name: &VolumeName) -> impl Iterator<Item = (&MachineId, &Replica)> {
        let replicated = self.managed(name).filter(|record| record.has_image());
        let lineage = replicated.map(VolumeRecord::lineage).unwrap_or_default();
        let ancestors =
            self.replicas
                .get(name)
                .into_iter()
                .flatten()
                .filter(move |(_, replica)| {
                    replica.generation < lineage.tip().generation
                        && replica.loss.is_some()
                        && replica.state().is_some_and(|state| lineage.includes(state))
                });
        let all = self.replicas_of(name).chain(ancestors);
        all.filter(|(_, replica)| !replica.differs())
    }

    /// The machines that may continue when the holder is lost. A replica qualifies if it has all
    /// writes, or if it lacks at most `max_loss` and its machine has not departed. A successor that
    /// is behind first copies the newest replica.
    pub fn successors(
        &self,
        name: &VolumeName,
        max_loss: Duration,
        now: Duration,
    ) -> Vec<&MachineId> {
        let Some(record) = self.managed(name) else {
            return Vec::new();
        };
        let recent = self.usable_replicas(name).filter(|(machine, replica)| {
            record.is_complete(replica.state())
                || (replica.possible_loss(now) <= max_loss && !record.departed.contains(*machine))
        });
        recent.map(|(machine, _)| machine).collect()
    }

    /// The machines that have the latest snapshot of a volume.
    pub fn newest_replicas(&self, name: &VolumeName) -> Vec<&MachineId> {
        with_latest_snapshot(self.usable_replicas(name))
    }

    /// The machines with the latest snapshot from which `machine` may continue a volume. A copy can
    /// replace all of its replica, so an exact replica yields to an uncompared one only if that has
    /// all writes.
    pub fn newest_replicas_for(&self, name: &VolumeName, machine: &MachineId) -> Vec<&MachineId> {
        let is_exact = self.exact_replicas(name).contains(&machine);
        let has_all_writes = |replica: &Replica| {
            let record = self.managed(name);
            record.is_some_and(|record| record.is_complete(replica.state()))
        };
        with_latest_snapshot(self.usable_replicas(name).filter(|(_, replica)| {
            !is_exact || replica.fidelity == Fidelity::Exact || has_all_writes(replica)
        }))
    }

    /// The machines whose replicas are known to equal the holder's data.
    pub fn exact_replicas(&self, name: &VolumeName) -> Vec<&MachineId> {
        let replicas = self.usable_replicas(name);
        let exact = replicas.filter(|(_, replica)| replica.fidelity == Fidelity::Exact);
        exact.map(|(machine, _)| machine).collect()
    }
}

fn with_latest_snapshot<'a>(
    replicas: impl Iterator<Item = (&'a MachineId, &'a Replica)>,
) -> Vec<&'a MachineId> {
    with_highest(
        replicas.map(|(machine, replica)| ((replica.generation, replica.snapshot), machine)),
    )
}
