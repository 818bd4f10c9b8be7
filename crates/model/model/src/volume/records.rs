//! The records about volumes. Machines write all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use super::{BackupRecord, KEEP_MOVED, Lineage, Replica, State, VolumeName};
use crate::encoding::{is_default, millis, optional_millis};
use crate::{Cluster, MachineId, SharedMap, UnknownFields};

/// The record `volume/<volume>`: which machine has the valid directory of a managed volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRecord {
    /// The holder: the only machine on which units may use the volume.
    pub machine: MachineId,
    /// When the first generation began, in milliseconds since the Unix epoch. It tells the volume from one
    /// with the same name that a machine has held in another cluster.
    pub origin: u64,
    /// Grows whenever another directory becomes the valid one. The holder has the same number on its
    /// disk.
    pub generation: u64,
    /// Whether this generation began as a complete copy of the previous one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_copy: bool,
    /// What this generation descends from. Read it with [`lineage`](Self::lineage()).
    #[serde(default, skip_serializing_if = "is_default")]
    pub lineage: Lineage,
    /// Whether the holder has found that its directory or its image is gone.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost: bool,
    /// Whether the holder has stopped using this generation, so that a copy of it is complete.
    #[serde(default, skip_serializing_if = "is_default")]
    pub released: bool,
    /// Whether the volume is no longer managed. The record stays, so that a machine which was off
    /// cannot take an earlier generation for the latest.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ended: bool,
    /// Whether it has ended because an operator has deleted it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub removed: bool,
    /// The copy to the next machine.
    #[serde(default, skip_serializing_if = "is_default")]
    pub transfer: Option<Transfer>,
    /// The machines that have failed to get a copy lately.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failures: BTreeMap<MachineId, CopyFailure>,
    /// The size of a replicated volume in bytes; none for a plain directory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub size: Option<u64>,
    /// The machines that the holder has chosen to keep replicas.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replicas: BTreeSet<MachineId>,
    /// The one machine that may delete its snapshots to make room for a full copy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rebuilding: Option<MachineId>,
    /// The replicas that the holder has found to be in sync.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_sync: Option<InSync>,
    /// The machines that have shut down cleanly. The holder may have written since, so they do not take
    /// over. Each machine enters itself, and only the holder removes it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub departed: BTreeSet<MachineId>,
    /// The snapshot with all writes of a holder that has shut down cleanly. The holder removes it before
    /// it writes again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_snapshot: Option<State>,
    /// The earlier holders whose last writes a failover may have lost, until an operator has dealt with
    /// that. Each has the time of the failover, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost_writes: BTreeMap<MachineId, u64>,
    /// For each machine in `lost_writes` that is there for a single failover: the generation that it
    /// held. The machine can clear its entry if it finds that this generation has lost nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failed_generations: BTreeMap<MachineId, u64>,
    /// The `VolumeKeepReplacedSec=` that its units had last.
    #[serde(default, with = "optional_millis", skip_serializing_if = "is_default")]
    pub keep_replaced: Option<Duration>,
    /// The revision of the record's last write.
    #[serde(skip)]
    pub revision: i64,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

impl VolumeRecord {
    /// Whether the volume is replicated, and thus kept in an image instead of a plain directory.
    pub fn has_image(&self) -> bool {
        self.size.is_some()
    }

    /// Creates the record of a generation that begins on a machine.
    pub fn new(machine: MachineId, origin: u64, generation: u64) -> Self {
        VolumeRecord {
            machine,
            origin,
            generation,
            is_copy: false,
            lineage: Lineage::default(),
            lost: false,
            released: false,
            ended: false,
            removed: false,
            transfer: None,
            failures: BTreeMap::new(),
            size: None,
            replicas: BTreeSet::new(),
            rebuilding: None,
            in_sync: None,
            departed: BTreeSet::new(),
            last_snapshot: None,
            lost_writes: BTreeMap::new(),
            failed_generations: BTreeMap::new(),
            keep_replaced: None,
            revision: 0,
            unknown_fields: UnknownFields::default(),
        }
    }

    /// The lineage of the valid directory.
    pub fn lineage(&self) -> Lineage {
        if !self.is_from_earlier_release() {
            return self.lineage.clone();
        }
        let end_of = |generation| State {
            origin: self.origin,
            generation,
            branch: 0,
            snapshot: State::END,
        };
        let base = self
            .is_copy
            .then(|| end_of(self.generation.saturating_sub(1)));
        self.lineage.fork(base, end_of(self.generation))
    }

    /// Whether fleetd 1.3.0 has begun this generation. That release copies unknown fields from the
    /// previous record, so the stored lineage does not end at this generation.
    fn is_from_earlier_release(&self) -> bool {
        self.lineage.tip().generation != self.generation
    }

    /// Drops what 1.3.0 has copied from the previous generation into a record that was just read.
    pub fn drop_outdated_fields(&mut self) {
        if self.is_from_earlier_release() {
            (self.lineage, self.lost, self.removed) = (self.lineage(), false, false);
        }
    }

    /// The longest period of writes that a machine's replica may lack, if the holder lists it as in
    /// sync.
    pub fn vouched_loss(&self, machine: &MachineId, epoch: u64) -> Option<Duration> {
        let in_sync = self.in_sync.as_ref()?;
        let is_valid = (in_sync.generation, in_sync.epoch) == (self.generation, epoch);
        (is_valid && in_sync.machines.contains(machine)).then_some(in_sync.max_loss)
    }

    /// Whether a state has all writes of a holder that has shut down cleanly.
    pub fn is_complete(&self, state: Option<State>) -> bool {
        let last = self
            .last_snapshot
            .filter(|last| last.generation == self.generation);
        last.zip(state)
            .is_some_and(|(last, state)| state.includes(last))
    }

    /// Whether all machines that could take the volume over have [departed](Self::departed).
    pub fn have_all_departed(&self) -> bool {
        let next = self.transfer.as_ref().map(|transfer| &transfer.to);
        let mut others = self.replicas.iter().chain(next);
        others.all(|machine| self.departed.contains(machine))
    }

    /// Whether a machine is the holder, or has a copy that lacks only the latest changes.
    pub fn is_prepared_on(&self, machine: &MachineId) -> bool {
        let mut transfer = self.transfer.iter();
        self.machine == *machine
            || transfer.any(|transfer| transfer.to == *machine && transfer.copied)
    }
}

/// The replicas that keep up with their holder, like the in-sync replicas of Kafka.
///
/// The holder removes a replica that falls behind. A holder that cannot write this record has no
/// lease either, and stops writing data. The list therefore stays true however long machines are
/// off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InSync {
    /// The machines of the replicas.
    pub machines: BTreeSet<MachineId>,
    /// The longest period of writes that each replica may lack, not counting the holder's last
    /// lease.
    #[serde(with = "millis")]
    pub max_loss: Duration,
    /// The generation for which this holds. A stored record may have the list of an earlier one.
    pub generation: u64,
    /// The epoch in which this holds. Restored records know nothing of the time after their backup.
    pub epoch: u64,
}

/// The copy of a volume to the next machine of its units.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The next machine.
    pub to: MachineId,
    /// Whether it has all but the latest changes, so that the units may stop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copied: bool,
    /// The `VolumeSize=` of the units there. A full image must grow before it can be sent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub size: Option<u64>,
}

/// Why a machine did not get a copy of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyFailure {
    /// The cause, in one line.
    pub problem: String,
    /// When the machine may be tried again, since the Unix epoch.
    #[serde(with = "millis")]
    pub until: Duration,
}

/// The record `inventory/<machine>`: the volumes on a machine's disks. It outlives the registration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// The directories that units have used, and those that a unit could name.
    pub volumes: BTreeMap<VolumeName, InventoryEntry>,
    /// Whether the machine has btrfs.
    #[serde(skip_serializing_if = "is_default")]
    pub can_replicate: bool,
    /// The size of each image, in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub images: BTreeMap<VolumeName, u64>,
    /// About how many bytes the images may grow; none in 1.3.0.
    #[serde(skip_serializing_if = "is_default")]
    pub room: Option<u64>,
    /// The boot in which the machine has looked at its disks; empty in 1.3.0.
    #[serde(skip_serializing_if = "is_default")]
    pub boot_id: String,
}

/// What a machine has of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InventoryEntry {
    /// The unit that has used the directory last; none if no unit of the cluster has.
    #[serde(skip_serializing_if = "is_default")]
    pub unit: Option<UnitName>,
    /// When that unit came to the machine, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "is_default")]
    pub used: u64,
    /// Whether the machine has only old directories.
    #[serde(skip_serializing_if = "is_default")]
    pub absent: bool,
    /// Whether the image of a replicated volume is nearly full.
    #[serde(skip_serializing_if = "is_default")]
    pub full: bool,
    /// The directories that were set aside.
    #[serde(skip_serializing_if = "is_default")]
    pub old: Vec<OldDirectory>,
    /// A link to data outside of a managed volume.
    #[serde(skip_serializing_if = "is_default")]
    pub outside_link: Option<OutsideLink>,
}

/// A symbolic link from a volume to a directory outside of it, such as a tablespace of PostgreSQL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutsideLink {
    /// The link, relative to the volume.
    pub path: String,
    /// The directory.
    pub target: String,
}

/// An earlier state of a volume that a machine has set aside.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldDirectory {
    /// Where it is.
    pub path: String,
    /// Why it was set aside.
    pub kind: OldKind,
    /// When it was set aside, in seconds since the Unix epoch.
    pub since: u64,
    /// Its place in the history of the volume, if that is known.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: Option<State>,
    /// When its data was last written, in seconds since the Unix epoch. It is only shown to people.
    #[serde(default, skip_serializing_if = "is_default")]
    pub written: Option<u64>,
    /// Whether it was a replica that differed from the holder's data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub damaged: bool,
}

impl OldDirectory {
    /// From when on it may be deleted, in seconds since the Unix epoch. None if only an operator
    /// deletes it: the valid directory does not descend from it, and its units set no lifetime.
    pub fn expires(&self, record: Option<&VolumeRecord>) -> Option<u64> {
        let record = record.filter(|record| !record.lost && !record.removed)?;
        let lineage = record.lineage();
        let has_descendant = self
            .state
            .map_or(lineage.includes_unlabeled_moves(), |state| {
                lineage.includes(state)
            });
        let lifetime = match self.kind {
            OldKind::Moved if has_descendant => KEEP_MOVED,
            _ => record.keep_replaced?,
        };
        Some(self.since.saturating_add(lifetime.as_secs()))
    }
}

/// Why a directory was set aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OldKind {
    /// All of it was copied. See [`OldDirectory::expires`].
    Moved,
    /// It may have data that the valid directory lacks.
    #[serde(other)]
    Replaced,
}

impl OldKind {
    /// The name in records and in the directory's name.
    pub fn as_str(self) -> &'static str {
        match self {
            OldKind::Moved => "moved",
            OldKind::Replaced => "replaced",
        }
    }
}

/// A record about volumes that was written or, with `None`, deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeChange {
    /// `volume/<volume>`
    Volume(VolumeName, Option<VolumeRecord>),
    /// `replica/<machine>/<volume>`
    Replica(VolumeName, MachineId, Option<Replica>),
    /// `inventory/<machine>`
    Inventory(MachineId, Option<Inventory>),
    /// `backup/<unit>`
    Backup(UnitName, Option<BackupRecord>),
}

/// All records about volumes. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct VolumeRecords {
    /// The managed volumes, including those that have ended.
    pub all: SharedMap<VolumeName, VolumeRecord>,
    /// The replicas on registered machines.
    pub replicas: SharedMap<VolumeName, SharedMap<MachineId, Replica>>,
    /// What each machine has on its disks.
    pub inventories: SharedMap<MachineId, Inventory>,
    /// The backups of each unit.
    pub backups: SharedMap<UnitName, BackupRecord>,
}

impl VolumeRecords {
    /// Applies a record change.
    pub fn apply(&mut self, change: VolumeChange) {
        match change {
            VolumeChange::Volume(name, record) => self.all.set(name, record),
            VolumeChange::Replica(name, machine, replica) => {
                self.replicas.set_nested(name, machine, replica)
            }
            VolumeChange::Inventory(machine, inventory) => self.inventories.set(machine, inventory),
            VolumeChange::Backup(unit, record) => self.backups.set(unit, record),
        }
    }

    /// The record of a volume that is managed.
    pub fn managed(&self, name: &VolumeName) -> Option<&VolumeRecord> {
        self.all.get(name).filter(|record| !record.ended)
    }

    /// The machines whose directory of a volume was used last. There are several if no unit has used any.
    pub fn last_used_on(&self, name: &VolumeName) -> Vec<&MachineId> {
        let entries = self.inventories.iter().filter_map(|(machine, inventory)| {
            let entry = inventory.volumes.get(name).filter(|entry| !entry.absent)?;
            Some((entry.used, machine))
        });
        with_highest(entries)
    }

    /// Whether a machine has said that it has btrfs.
    pub fn can_replicate(&self, machine: &MachineId) -> bool {
        let inventory = self.inventories.get(machine);
        inventory.is_some_and(|inventory| inventory.can_replicate)
    }
}

impl Cluster {
    /// Whether the machine in the record of a volume is registered, and has seen the directory
    /// since it has booted. Otherwise an old directory may be the only data left.
    pub fn has_valid_directory(&self, name: &VolumeName) -> bool {
        let check = || {
            let record = self.volumes.all.get(name).filter(|record| !record.lost)?;
            let machine = self.machines.get(&record.machine)?;
            let inventory = self.volumes.inventories.get(&machine.id)?;
            let is_recent = ["", &machine.boot_id].contains(&&*inventory.boot_id);
            Some(is_recent && !inventory.volumes.get(name)?.absent)
        };
        check().unwrap_or(false)
    }
}

/// Returns the items that share the highest key.
pub(super) fn with_highest<K: Ord + Copy, T>(items: impl Iterator<Item = (K, T)>) -> Vec<T> {
    let items = Vec::from_iter(items);
    let highest = items.iter().map(|(key, _)| *key).max();
    let items = items.into_iter().filter(|(key, _)| Some(*key) == highest);
    items.map(|(_, item)| item).collect()
}
