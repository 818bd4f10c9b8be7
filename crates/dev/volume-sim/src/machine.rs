//! One machine: its disk, its faults, and what fleetd has in memory.

use std::time::Duration;

use model::MachineId;
use model::volume::{Inventory, InventoryEntry, Replica, VolumeName, VolumeRecord};
use volume_plan::{Copied, Custody, LossMeter};

use crate::disk::Disk;
use crate::{GIB, LEASE};

/// The time of a correct clock when a history begins.
pub(crate) const START: u64 = 1_800_000_000;

/// A disk that has room for any image.
pub(crate) const LARGE: u64 = 1000 * GIB;

#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) id: MachineId,
    pub(crate) is_on: bool,
    /// Since when it is on, and reaches the store and the other machines.
    pub(crate) online_since: Option<u64>,
    /// The time of its latest boot, which serves as the boot ID.
    pub(crate) booted_at: u64,
    /// The time of its clock when the history began.
    pub(crate) clock: u64,
    /// The largest image that it can have.
    pub(crate) capacity: u64,
    pub(crate) is_disk_full: bool,
    /// Whether its next snapshot fits only in an empty image.
    pub(crate) is_crowded: bool,
    /// Whether it has dropped its snapshots, and has not got a new one.
    pub(crate) has_dropped: bool,
    /// Whether an operator has given up its directory. Its unit may not know that yet.
    pub(crate) is_given_up: bool,
    /// Whether it claims the volume because of an operator's `adopt` or `restore`.
    pub(crate) has_request: bool,
    // on the disk
    pub(crate) disk: Disk,
    /// The machine's own note of whether it holds, has released or claims the volume.
    pub(crate) custody: Custody,
    pub(crate) has_unit: bool,
    // in memory
    /// The volume's record as the machine has last seen it.
    pub(crate) seen: Option<VolumeRecord>,
    pub(crate) copied: Copied,
    pub(crate) loss: LossMeter,
    /// When the holder has sent the snapshot that `loss` measures.
    pub(crate) heard_at: Option<u64>,
    /// Whether the latest plan allows the unit to use the volume.
    pub(crate) is_granted: bool,
    /// Whether the unit runs here, paused or not.
    pub(crate) is_up: bool,
    /// Whether the fence guard has paused the unit.
    pub(crate) is_paused: bool,
    /// Whether it has shut down cleanly, and no holder has seen it since.
    pub(crate) has_departed: bool,
}

impl Machine {
    pub(crate) fn new(id: &str) -> Machine {
        Machine {
            id: id.parse().unwrap(),
            is_on: true,
            online_since: None,
            booted_at: 0,
            clock: START,
            capacity: LARGE,
            is_disk_full: false,
            is_crowded: false,
            has_dropped: false,
            is_given_up: false,
            has_request: false,
            disk: Disk::default(),
            custody: Custody::default(),
            has_unit: false,
            seen: None,
            copied: Copied::Nothing,
            loss: LossMeter::default(),
            heard_at: None,
            is_granted: false,
            is_up: false,
            is_paused: false,
            has_departed: false,
        }
    }

    pub(crate) fn is_online(&self) -> bool {
        self.online_since.is_some()
    }

    /// What its clock shows at a true time.
    pub(crate) fn time(&self, now: u64) -> Duration {
        Duration::from_secs(self.clock + now)
    }

    /// Looks at the disk, as after a boot or a change of the files.
    pub(crate) fn inspect(&mut self, now: u64) {
        let has_copy = self.disk.image.or(self.disk.incoming).is_some();
        self.copied = if has_copy {
            Copied::Leftovers
        } else {
            Copied::Nothing
        };
        (self.loss, self.heard_at) = Default::default();
        if let Some(snapshot) = self.disk.snapshot {
            self.loss.note_news(
                self.time(now).abs_diff(snapshot.complete_until),
                Duration::from_secs(now),
            );
        }
    }

    pub(crate) fn replica(&self) -> Option<Replica> {
        let snapshot = self
            .disk
            .snapshot
            .filter(|_| self.is_online() && self.custody.held.is_none())?;
        Some(Replica {
            loss: self.loss.loss(LEASE, None),
            ..Replica::of(snapshot.state, snapshot.complete_until)
        })
    }

    pub(crate) fn inventory(&self, name: &VolumeName) -> Inventory {
        let entry = InventoryEntry {
            absent: self.disk.directory.is_none(),
            old: self.disk.old_directories(),
            ..InventoryEntry::default()
        };
        Inventory {
            volumes: [(name.clone(), entry)].into(),
            can_replicate: true,
            images: self
                .disk
                .image
                .iter()
                .map(|it| (name.clone(), *it))
                .collect(),
            room: Some(self.capacity.saturating_sub(self.disk.image.unwrap_or(0))),
            boot_id: self.booted_at.to_string(),
        }
    }
}
