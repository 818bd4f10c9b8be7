//! How the data of a volume is protected now, and why not better.
//!
//! The *holder* is the machine with the volume's valid directory. A *successor* is a machine on
//! which the units would continue if the holder failed. A [`Gap`] is one reason for weaker
//! protection.

use std::collections::BTreeSet;
use std::time::Duration;

use unitfile::UnitName;

use super::{
    BackupRecord, Gap, InventoryEntry, Replica, VolumeMode, VolumeName, VolumeRecord, Volumes,
    shortfalls,
};
use crate::condition::Subject;
use crate::enum_names::names;
use crate::{Cluster, DesiredState, MachineId, Unit};

/// What remains of a directory when its machine is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Nothing.
    None,
    /// A backup, which an operator can restore.
    Backup,
    /// A replica, which an operator can adopt.
    Replica,
    /// A recent replica, on which the units continue by themselves.
    Failover,
}

names! { Level:
    None "none",
    Backup "backup",
    Replica "replica",
    Failover "failover",
}

/// The result of [`Directory::protection`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protection {
    /// What remains when the machine is lost.
    pub level: Level,
    /// The machines on which the units would continue.
    pub successors: Vec<MachineId>,
    /// The time of the latest backup, in seconds since the Unix epoch.
    pub backup_time: Option<u64>,
    /// When a backup was last read back.
    pub verify_time: Option<u64>,
    /// Why the protection is not better.
    pub gaps: Vec<Gap>,
}

/// The directory of a volume on one machine.
#[derive(Debug, Clone, Copy)]
pub struct Directory<'a> {
    /// The records.
    pub cluster: &'a Cluster,
    /// The volume.
    pub name: &'a VolumeName,
    /// The machine.
    pub machine: &'a MachineId,
    /// The units that use this directory, or will when they start.
    pub units: &'a [&'a Unit],
}

fn options(unit: &Unit) -> Option<&Volumes> {
    unit.requirements.as_ref()?.volumes.as_deref()
}

impl<'a> Directory<'a> {
    /// The `VolumeMode=` in effect, which is the strongest among the directory's units; none
    /// without a unit. The mode of an inactive unit does not protect the data while another unit
    /// uses it.
    pub fn mode(self) -> Option<VolumeMode> {
        let mode_of = |unit: &&Unit| Some(options(unit)?.mode);
        let wanted = self
            .units
            .iter()
            .filter(|unit| unit.desired != DesiredState::Inactive);
        VolumeMode::strongest(wanted.filter_map(mode_of))
            .or_else(|| VolumeMode::strongest(self.units.iter().filter_map(mode_of)))
    }

    /// The record of the volume, if this is its valid directory.
    pub fn record(self) -> Option<&'a VolumeRecord> {
        let record = self.cluster.volumes.managed(self.name);
        record.filter(|record| record.machine == *self.machine)
    }

    /// Judges the directory. `now` is the time since the Unix epoch. `forecast` is what the scheduler would
    /// do with its units if the machine failed: the machines on which they would continue, or the reason
    /// why not. It is none while they have no machine.
    pub fn protection(
        self,
        forecast: Option<Result<Vec<MachineId>, Gap>>,
        now: Duration,
    ) -> Protection {
        let (mut gaps, mut successors) = (Vec::new(), Vec::new());
        match (self.mode(), self.record()) {
            (Some(VolumeMode::Local), _) => gaps.push(Gap::Local),
            (Some(mode), Some(record)) if mode.is_managed() => {
                gaps.extend(self.holder_gaps(record));
                if let VolumeMode::Replicate { size, max_loss } = mode {
                    let shortfalls = shortfalls(self.cluster, self.name, size);
                    gaps.extend(shortfalls.into_iter().map(Gap::Shortfall));
                    let recent = self.cluster.volumes.successors(self.name, max_loss, now);
                    gaps.extend(self.replica_gaps(record, &recent, now));
                    let has_recent = recent.iter().any(|id| self.is_online(id));
                    match forecast {
                        None => successors = self.suitable(recent),
                        Some(Ok(machines)) => successors = machines,
                        Some(Err(gap)) if has_recent || gap == Gap::Pinned => gaps.push(gap),
                        // no replica is recent, and the gaps of the replicas already say why
                        Some(Err(_)) => {}
                    }
                } else {
                    gaps.push(Gap::NotReplicated);
                }
                gaps.extend(self.backup_gaps(now));
            }
            _ => {}
        }
        let backups = self.usable_backups(&mut gaps);
        let level = if !successors.is_empty() {
            Level::Failover
        } else if self.record().is_some() && self.replicas().any(|(_, it)| !it.differs()) {
            Level::Replica
        } else if backups.iter().any(|record| record.survives(self.machine)) {
            Level::Backup
        } else {
            Level::None
        };
        let backup_time = backups.iter().map(|record| record.backup.time).max();
        Protection {
            level,
            successors,
            backup_time,
            verify_time: backups
                .iter()
                .map(|record| record.verification.time)
                .max()
                .filter(|time| *time > 0),
            gaps,
        }
    }

    fn inventory_entry(self) -> Option<&'a InventoryEntry> {
        let inventory = self.cluster.volumes.inventories.get(self.machine)?;
        inventory.volumes.get(self.name)
    }

    fn holder_gaps(self, record: &VolumeRecord) -> Vec<Gap> {
        let mut gaps = Vec::new();
        if !self.is_online(self.machine) {
            gaps.push(Gap::HolderOffline(self.machine.clone()));
        }
        if record.lost {
            gaps.push(Gap::HolderLost(self.machine.clone()));
        }
        if self.inventory_entry().is_some_and(|entry| entry.full) {
            gaps.push(Gap::Full);
        }
        gaps
    }

    /// Returns the backups that are not known to be missing or damaged, and adds the findings of
    /// their checks to `gaps`. The valid directory also counts the backup of the unit that used it
    /// last, even if that unit no longer exists.
    fn usable_backups(self, gaps: &mut Vec<Gap>) -> Vec<&'a BackupRecord> {
        let mut units = BTreeSet::from_iter(self.units.iter().map(|unit| &unit.name));
        if self.record().is_some()
            && let Some(last_user) = self.inventory_entry().and_then(|entry| entry.unit.as_ref())
        {
            units.insert(last_user);
        }
        let mut backups = Vec::new();
        for unit in units {
            let record = self.cluster.volumes.backups.get(unit);
            let Some(record) = record.filter(|record| record.backup.time > 0) else {
                continue;
            };
            let gap = self.backup_check_gap(unit, record);
            if !gap.as_ref().is_some_and(Gap::is_problem) {
                backups.push(record);
            }
            gaps.extend(gap);
        }
        backups
    }

    fn is_online(self, machine: &MachineId) -> bool {
        self.cluster.machines.contains_key(machine)
    }

    /// The replicas of the valid directory on machines that are online.
    pub fn replicas(self) -> impl Iterator<Item = (&'a MachineId, &'a Replica)> {
        let replicas = self.cluster.volumes.replicas_of(self.name);
        replicas.filter(move |(id, _)| *id != self.machine && self.is_online(id))
    }

    /// Returns at most one gap for each chosen replica. `recent` are the machines whose replicas
    /// are recent enough for a failover.
    fn replica_gaps(self, record: &VolumeRecord, recent: &[&MachineId], now: Duration) -> Vec<Gap> {
        if record.replicas.is_empty() {
            return vec![Gap::NoReplica];
        }
        let published = self.cluster.volumes.replicas.get(self.name);
        // without the holder all replicas fail, so their problems are not worth reporting
        let holder_works = !record.lost && self.is_online(self.machine);
        let gap = |machine: &MachineId| {
            let id = machine.clone();
            if !self.is_online(machine) {
                return Some(Gap::ReplicaOffline(id));
            }
            if holder_works
                && let Some(replica) = published.and_then(|replicas| replicas.get(machine))
                && !replica.problem.is_empty()
            {
                return Some(Gap::ReplicaFails(id, replica.problem.clone()));
            }
            if recent.contains(&machine) {
                return None;
            }
            match self.replicas().find(|(other, _)| *other == machine) {
                Some((_, replica)) if replica.differs() => Some(Gap::ReplicaDiffers(id)),
                Some((_, replica)) => Some(Gap::ReplicaBehind(id, replica.age(now))),
                None => Some(Gap::ReplicaIncomplete(id)),
            }
        };
        record.replicas.iter().filter_map(gap).collect()
    }

    /// Returns those of the `machines` on which all units of the directory could start.
    fn suitable(self, machines: Vec<&MachineId>) -> Vec<MachineId> {
        let cluster = self.cluster;
        let is_suitable = |id: &&MachineId| {
            let mut requirements = self.units.iter().flat_map(|unit| &unit.requirements);
            cluster.machines.get(*id).is_some_and(|machine| {
                requirements.all(|unit| {
                    cluster.is_suitable(machine, unit) && cluster.lack(id, unit).is_none()
                })
            })
        };
        machines.into_iter().filter(is_suitable).cloned().collect()
    }

    /// Why the backup in a record is not known to exist.
    fn backup_check_gap(self, unit: &UnitName, record: &BackupRecord) -> Option<Gap> {
        if !self.cluster.has_checks() {
            return None;
        }
        // check the machine with the backup here, because the holder may be offline too, or may not
        // have noticed yet
        if let Some(keeper) = record.keeper().filter(|id| !self.is_online(id)) {
            let reason = format!("machine {} has it, and is offline", keeper.short());
            return Some(Gap::BackupMissing(unit.clone(), reason));
        }
        // count recorded failures only for a managed volume; otherwise no machine would ever clear
        // them
        if self.cluster.volumes.managed(self.name).is_some() {
            if let Some(reason) = &record.check.missing {
                return Some(Gap::BackupMissing(unit.clone(), reason.clone()));
            }
            if let Some(error) = &record.check.damage {
                return Some(Gap::BackupDamaged(unit.clone(), error.clone()));
            }
        }
        match self
            .cluster
            .condition(self.machine, &Subject::Backup(unit.clone()))
        {
            Some(found) if found.is_true() => None,
            Some(found) if found.is_false() => {
                Some(Gap::BackupMissing(unit.clone(), found.reason.clone()))
            }
            _ => Some(Gap::BackupUnchecked(unit.clone())),
        }
    }

    fn backup_gaps(self, now: Duration) -> Vec<Gap> {
        let has_schedule =
            |unit: &Unit| options(unit).is_some_and(|volumes| !volumes.backup_times.is_empty());
        let mut gaps = Vec::new();
        for unit in self.units {
            let Some(record) = self.cluster.volumes.backups.get(&unit.name) else {
                continue;
            };
            let is_wanted = unit.desired != DesiredState::Inactive;
            let fault = record.fault(now.as_secs()).filter(|_| is_wanted);
            gaps.extend(fault.map(|fault| Gap::BackupFault(unit.name.clone(), fault)));
            if record.backup.time > 0 && !record.survives(self.machine) {
                gaps.push(Gap::BackupBeside(unit.name.clone()));
            }
        }
        if !self.units.iter().any(|unit| has_schedule(unit)) {
            gaps.push(Gap::NoSchedule);
        }
        gaps
    }
}
