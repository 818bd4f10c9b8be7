//! The lines about volumes, which stand for what the machines write.

use std::time::Duration;

use model::RecordChange;
use model::volume::{
    CopyFailure, Fidelity, InventoryEntry, Replica, VolumeChange, VolumeName, VolumeRecord,
};

use crate::{TestCluster, machine_id, unit};

impl TestCluster {
    /// Carries out `volume NAME ...`.
    pub(crate) fn volume(&mut self, name: &str, words: &[&str]) {
        let (name, records): (VolumeName, _) = (name.parse().unwrap(), &self.cluster.volumes);
        let record = records.all.get(&name).cloned();
        let change = match *words {
            ["held-by", machine] => {
                let generation = record.map_or(1, |it| it.generation + 1);
                VolumeChange::Volume(
                    name,
                    Some(VolumeRecord::new(machine_id(machine), 1, generation)),
                )
            }
            ["replicated-to", ref machines @ ..] => {
                let replicas = machines.iter().map(|it| machine_id(it)).collect();
                VolumeChange::Volume(name, record.map(|it| VolumeRecord { replicas, ..it }))
            }
            ["departed", ref machines @ ..] => {
                let departed = machines.iter().map(|id| machine_id(id)).collect();
                VolumeChange::Volume(
                    name,
                    record.map(|record| VolumeRecord { departed, ..record }),
                )
            }
            ["complete-on", machine] => {
                let last_snapshot = records.replicas[&name][machine].state();
                VolumeChange::Volume(
                    name,
                    record.map(|record| VolumeRecord {
                        last_snapshot,
                        ..record
                    }),
                )
            }
            ["fails-on", machine] => {
                let mut record = record.unwrap();
                let failure = CopyFailure {
                    problem: "disk full".to_owned(),
                    until: Duration::MAX,
                };
                record.failures.insert(machine_id(machine), failure);
                VolumeChange::Volume(name, Some(record))
            }
            ["replica-on", machine, time, ref fidelity @ ..] => {
                let fidelity = match fidelity {
                    [] => Fidelity::Exact,
                    ["uncompared"] => Fidelity::Unknown,
                    ["damaged"] => Fidelity::Different,
                    other => panic!("unknown fidelity: {other:?}"),
                };
                let replica = Replica {
                    generation: record.unwrap().generation,
                    snapshot: time.parse().unwrap(),
                    complete_until: Duration::from_secs(time.parse().unwrap()),
                    fidelity,
                    ..Replica::default()
                };
                VolumeChange::Replica(name, machine_id(machine), Some(replica))
            }
            ["lost"] => {
                VolumeChange::Volume(name, record.map(|it| VolumeRecord { lost: true, ..it }))
            }
            ["loss-on", machine, seconds] => {
                let loss = Some(Duration::from_secs(seconds.parse().unwrap()));
                let replica = Replica {
                    loss,
                    ..records.replicas[&name][machine].clone()
                };
                VolumeChange::Replica(name, machine_id(machine), Some(replica))
            }
            ["used-on", machine, time, ref details @ ..] => {
                let mut inventory = records
                    .inventories
                    .get(machine)
                    .cloned()
                    .unwrap_or_default();
                let entry = InventoryEntry {
                    used: time.parse().unwrap(),
                    unit: details.first().map(|name| unit(name)),
                    absent: details.contains(&"absent"),
                    ..InventoryEntry::default()
                };
                inventory.volumes.insert(name, entry);
                VolumeChange::Inventory(machine_id(machine), Some(inventory))
            }
            _ => panic!("no such line: volume {words:?}"),
        };
        self.apply(RecordChange::Volume(Box::new(change)));
    }

    /// Carries out `btrfs MACHINE...`.
    pub(crate) fn btrfs(&mut self, machines: &[&str]) {
        for machine in machines {
            let inventory = model::volume::Inventory {
                can_replicate: true,
                ..Default::default()
            };
            let change = VolumeChange::Inventory(machine_id(machine), Some(inventory));
            self.apply(RecordChange::Volume(Box::new(change)));
        }
    }
}
