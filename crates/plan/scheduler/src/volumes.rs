//! Where the data of a unit is, and which machines can get it.
//!
//! A managed volume decides which machines are feasible. Any other volume only attracts its unit.
//!
//! A volume is *managed* if one of its units, a *manager*, has `VolumeMode=follow` or `replicate`.
//! Its *holder* is the machine with the valid data.

use std::collections::BTreeSet;

use model::volume::{VolumeMode, VolumeName, VolumeRecord, VolumeRefusal, Volumes};
use model::{MachineId, Refusal};

use crate::feasible::View;
use crate::score::Failures;
use crate::snapshot::{MachineKey, Snapshot, UnitKey};

impl Snapshot {
    fn volumes_of(&self, unit: UnitKey) -> Option<&Volumes> {
        let requirements = self.units[unit]
            .requirements()
            .filter(|requirements| !requirements.global)?;
        requirements.volumes.as_deref()
    }

    /// The managed volumes of a unit, each with all units that use it.
    fn managed_volumes(
        &self,
        unit: UnitKey,
    ) -> impl Iterator<Item = (&VolumeName, &BTreeSet<UnitKey>)> {
        let index = &self.volumes;
        let volumes = self
            .volumes_of(unit)
            .filter(|_| !index.managed_units.is_empty());
        let names = volumes.into_iter().flat_map(|volumes| &volumes.names);
        let users = names.filter_map(|name| index.users.get_key_value(name));
        users.filter(|(_, users)| !users.is_disjoint(&index.managed_units))
    }

    /// The mode of a volume, whichever of its units names it.
    pub(crate) fn mode_of(&self, name: &VolumeName) -> VolumeMode {
        let users = self.volumes.users.get(name).into_iter().flatten();
        let modes = users.filter_map(|&unit| Some(self.volumes_of(unit)?.mode));
        VolumeMode::strongest(modes).unwrap_or(VolumeMode::Local)
    }

    /// Whether a managed volume limits the machines of a unit.
    pub(crate) fn has_managed_volume(&self, unit: UnitKey) -> bool {
        self.managed_volumes(unit).next().is_some()
    }

    /// The other units that must share a machine with a unit because of a managed volume.
    pub(crate) fn sharers(&self, unit: UnitKey) -> impl Iterator<Item = UnitKey> {
        let users = self.managed_volumes(unit).flat_map(|(_, users)| users);
        users.copied().filter(move |&other| other != unit)
    }

    /// Whether a machine is the holder of all managed volumes of a unit.
    pub(crate) fn holds_volumes(&self, unit: UnitKey, machine: MachineKey) -> bool {
        self.managed_volumes(unit).all(|(name, _)| {
            let record = self.volumes.records.managed(name);
            record.is_some_and(|record| record.machine == self.machines[machine].id && !record.lost)
        })
    }

    /// Whether the records give a volume to another machine.
    fn is_elsewhere(&self, name: &VolumeName, machine: MachineKey) -> bool {
        let record = self.volumes.records.managed(name);
        record.is_some_and(|record| record.machine != self.machines[machine].id)
    }

    /// Whether a unit is a manager, and one of its volumes has yet to come to this machine.
    pub(crate) fn brings_volume(&self, unit: UnitKey, machine: MachineKey) -> bool {
        self.volumes.managed_units.contains(&unit)
            && self
                .managed_volumes(unit)
                .any(|(name, _)| self.is_elsewhere(name, machine))
    }

    /// Whether the holder can send its volume. A holder that shuts down has no time for a full
    /// copy, so it can only bring a replica up to date.
    fn can_send(&self, record: &VolumeRecord, mode: VolumeMode) -> bool {
        let machine = self.machines.find(&record.machine).filter(|_| !record.lost);
        let machine = machine.map(|key| &self.machines[key]);
        machine.is_some_and(|machine| {
            machine.is_member() && (!machine.is_leaving() || mode.is_replicated())
        })
    }

    /// The machines with data of a volume on which the unit can start without a full copy.
    fn sources(&self, name: &VolumeName) -> Vec<&MachineId> {
        let records = &self.volumes.records;
        let Some(record) = records.managed(name) else {
            return records.last_used_on(name);
        };
        match self.mode_of(name) {
            mode @ VolumeMode::Replicate { max_loss, .. } if !self.can_send(record, mode) => {
                records.successors(name, max_loss, self.departures.now)
            }
            _ => vec![&record.machine],
        }
    }

    /// Whether a machine has the data of a managed volume of the unit. It takes the unit in spite of a
    /// cordon; a drain then moves the unit if it can.
    pub(crate) fn is_source(&self, unit: UnitKey, machine: MachineKey) -> bool {
        let mut volumes = self.managed_volumes(unit);
        volumes.any(|(name, _)| self.sources(name).contains(&&self.machines[machine].id))
    }

    /// The volumes that draw a unit to their data: first its own, then those of the units that
    /// follow it with `MachineOf=`.
    fn attracting_volumes(&self, unit: UnitKey) -> Vec<&VolumeName> {
        let patterns = self.units[unit]
            .spec
            .iter()
            .flat_map(|spec| &spec.matched_by);
        let followers = patterns.flat_map(|&pattern| &self.patterns[pattern].followers);
        let followers = self.units.sorted_by_name(followers.copied());
        let volumes = [unit]
            .into_iter()
            .chain(followers)
            .filter_map(|key| self.volumes_of(key));
        // An unmanaged path that all instances use, such as `/srv/db`, does not attract a unit: the
        // data there may belong to another instance.
        let is_own = |volumes: &&Volumes| {
            let is_managed = |name| self.volumes.records.managed(name).is_some();
            volumes.mode.is_managed()
                || !volumes.is_common_to_instances
                || volumes.names.iter().any(is_managed)
        };
        volumes
            .filter(|volumes| is_own(volumes) && volumes.mode != VolumeMode::Scratch)
            .flat_map(|volumes| &volumes.names)
            .collect()
    }

    /// The best members that have data of a unit or, if it has none, of the units that follow it.
    pub(crate) fn machines_with_data(&self, unit: UnitKey) -> Vec<MachineKey> {
        let mut sources = self
            .attracting_volumes(unit)
            .into_iter()
            .map(|name| (name, self.sources(name)))
            .filter(|(_, ids)| !ids.is_empty());
        let Some((first, mut ids)) = sources.next() else {
            return Vec::new();
        };
        // Start with the sources of the first volume, and narrow them down: to the sources of each
        // further volume, then to the machines that could run the unit, then to the exact replicas,
        // then to the newest. Skip a step that would leave no machine.
        let could_run = |id: &&MachineId| {
            self.machines
                .find(id)
                .is_some_and(|machine| self.failures_on(unit, machine) == Failures::NONE)
        };
        let able = Vec::from_iter(ids.iter().copied().filter(could_run));
        let exact = self.volumes.records.exact_replicas(first);
        let newest = self.volumes.records.newest_replicas(first);
        for better in sources.map(|(_, ids)| ids).chain([able, exact, newest]) {
            if ids.iter().any(|id| better.contains(id)) {
                ids.retain(|id| better.contains(id));
            }
        }
        let machines = ids.into_iter().filter_map(|id| self.machines.find(id));
        machines
            .filter(|&key| self.machines[key].is_member())
            .collect()
    }
}

fn refuse(refusal: VolumeRefusal) -> Result<(), Refusal> {
    Err(Refusal::Volume(Box::new(refusal)))
}

impl View<'_> {
    /// Whether a machine has the managed volumes of a unit or can get them, and runs their other units.
    /// `companions` come to the machine as well.
    pub(crate) fn check_volumes(
        self,
        unit: UnitKey,
        machine: MachineKey,
        companions: &[UnitKey],
    ) -> Result<(), Refusal> {
        let snapshot = self.snapshot;
        let (name, id) = (&snapshot.units[unit].name, &snapshot.machines[machine].id);
        for (volume, _) in snapshot.managed_volumes(unit) {
            // a volume without a record has no holder yet, so the unit must go where the data is
            let records = &snapshot.volumes.records;
            let with_data = records.last_used_on(volume);
            if let Some(&other) = with_data.first()
                && records.managed(volume).is_none()
                && !with_data.contains(&id)
            {
                return refuse(VolumeRefusal::DataElsewhere(
                    name.clone(),
                    volume.clone(),
                    other.clone(),
                ));
            }
        }
        self.check_transfers(unit, machine)?;
        self.check_btrfs(unit, machine)?;
        self.check_arrival(unit, machine, companions)?;
        let is_apart = |&other: &UnitKey| {
            self.placements
                .machine_of(other)
                .is_some_and(|theirs| theirs != machine)
                && !companions.contains(&other)
        };
        let apart = snapshot.sharers(unit).filter(is_apart);
        match apart.map(|other| &snapshot.units[other].name).min() {
            Some(other) => refuse(VolumeRefusal::SharedWith(other.clone())),
            None => Ok(()),
        }
    }

    /// Checks that each volume which is elsewhere would come to the machine. It comes only if one
    /// of its managers is there too. Any other unit would start without the data.
    pub(crate) fn check_arrival(
        self,
        unit: UnitKey,
        machine: MachineKey,
        companions: &[UnitKey],
    ) -> Result<(), Refusal> {
        let snapshot = self.snapshot;
        for (name, users) in snapshot.managed_volumes(unit) {
            let managers = || users.intersection(&snapshot.volumes.managed_units);
            let is_here = |&other: &UnitKey| {
                other == unit
                    || companions.contains(&other)
                    || self.placements.is_on(other, machine)
            };
            if snapshot.is_elsewhere(name, machine)
                && !managers().any(is_here)
                && let Some(manager) = managers().map(|&other| &snapshot.units[other].name).min()
            {
                return refuse(VolumeRefusal::SharedWith(manager.clone()));
            }
        }
        Ok(())
    }

    fn check_btrfs(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        let volumes = self.snapshot.managed_volumes(unit);
        let modes = volumes.map(|(name, _)| self.snapshot.mode_of(name));
        let Some(mode) = VolumeMode::strongest(modes) else {
            return Ok(());
        };
        let machine = &self.snapshot.machines[machine];
        if mode.is_replicated() && !self.snapshot.volumes.records.can_replicate(&machine.id) {
            return refuse(VolumeRefusal::NoBtrfs);
        }
        Ok(())
    }

    /// Whether the unit's managed volumes that are elsewhere, or lost, can reach a machine. A
    /// placed unit must keep passing this check while it waits for them.
    ///
    /// Suppose m1 holds a volume, and m2 has a replica. While m1 can send the volume, any machine
    /// will do to which no copy has failed. Otherwise only m2 will do, provided that it is a
    /// *successor*: its replica may take over.
    pub(crate) fn check_transfers(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        let snapshot = self.snapshot;
        let (name, id) = (&snapshot.units[unit].name, &snapshot.machines[machine].id);
        for (volume, _) in snapshot.managed_volumes(unit) {
            let record = snapshot.volumes.records.managed(volume);
            let Some(record) = record.filter(|record| record.machine != *id || record.lost) else {
                continue;
            };
            let (sources, mode) = (snapshot.sources(volume), snapshot.mode_of(volume));
            let volume = volume.clone();
            let has_successor = sources.iter().any(|source| **source != record.machine);
            if record.machine == *id && !has_successor {
                // this machine has lost the data; the unit waits here, where it may reappear
                continue;
            }
            if snapshot.can_send(record, mode) {
                if let Some(failure) = record.failures.get(id) {
                    return refuse(VolumeRefusal::CopyFailed(volume, failure.problem.clone()));
                }
                continue;
            }
            if !has_successor {
                let holder = record.machine.clone();
                return refuse(if record.lost {
                    VolumeRefusal::DataLost(name.clone(), volume, holder)
                } else {
                    VolumeRefusal::HolderOffline(name.clone(), volume, holder)
                });
            }
            if !sources.contains(&id) {
                return refuse(VolumeRefusal::NoReplica(volume));
            }
        }
        Ok(())
    }
}
