//! Volumes: the directories in which units keep data.
//!
//! A volume has the same name on all machines. Each machine lists the volumes on its disks in an
//! [`Inventory`]. A volume whose unit has `VolumeMode=follow` or `replicate` is *managed*: its
//! [`VolumeRecord`] names the one machine whose directory is valid. The crate `volume-plan` has the
//! steps in which that machine changes.

mod backup_record;
mod gap;
mod lineage;
mod name;
mod protection;
mod records;
mod refusal;
mod replica;
mod size;
mod successors;
mod ties;
mod writers;

use std::time::Duration;

pub use backup_record::{BackupCheck, BackupHistory, BackupJob, BackupRecord};
pub use gap::Gap;
pub use lineage::{Lineage, State};
pub use name::{DATA_DIRECTORY, STATE_DIRECTORY, VolumeName, VolumeNameError};
pub use protection::{Directory, Level, Protection};
pub use records::{
    CopyFailure, InSync, Inventory, InventoryEntry, OldDirectory, OldKind, OutsideLink, Transfer,
    VolumeChange, VolumeRecord, VolumeRecords,
};
pub use refusal::VolumeRefusal;
pub use replica::{Fidelity, Replica};
pub use size::{Shortfall, shortfalls, shortfalls_of};
pub use ties::{Tied, Ties};
pub use writers::{Closing, OtherWriter};

/// How long the directory that a move has left behind is kept.
pub const KEEP_MOVED: Duration = Duration::from_secs(7 * 24 * 3600);

/// What the event `volume-changed` says of a move. Stored events have this text, so it must not change.
pub const HAS_MOVED: &str = "has moved from machine";

/// Whether the reason of an event `volume-changed` is a move, the only change that keeps all writes.
pub fn is_move(reason: &str) -> bool {
    let without_machine = reason.rsplit_once(' ');
    without_machine.is_some_and(|(text, _)| text.ends_with(HAS_MOVED))
}

/// The number of replicas of a replicated volume, if there are enough machines.
pub const REPLICAS: usize = 2;

/// The credential with the password of the backups of volumes. The first backup creates it.
pub const BACKUP_KEY: &str = "fleet-backup-key";

/// The credential with the environment that leads restic to the repository outside of the cluster.
pub const BACKUP_TARGET: &str = "fleet-backup-target";

/// The file whose existence lets the units of a managed volume start, relative to the directory of
/// fleetd's runtime files.
pub fn permit_path(volume: &VolumeName) -> String {
    format!("volumes/{}.valid", volume.file_name())
}

/// The file that is touched every second while a backup has frozen a unit, relative to the directory of
/// fleetd's runtime files.
pub fn frozen_path(unit: &unitfile::UnitName) -> String {
    format!("volumes/{unit}.frozen")
}

/// The volumes of a unit, and what the cluster does with them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volumes {
    /// The names of the volumes: sorted, at least one, and none inside another.
    pub names: Vec<VolumeName>,
    /// `VolumeMode=`.
    pub mode: VolumeMode,
    /// Whether the unit is an instance, and one of these names is the same for all instances, as
    /// `/srv/db` is and `/srv/db-%i` is not.
    pub is_common_to_instances: bool,
    /// The volumes that are a `StateDirectory=`.
    pub state_directories: Vec<VolumeName>,
    /// Whether systemd keeps the state directories below `/var/lib/private` (`DynamicUser=`).
    pub is_private: bool,
    /// The calendar times of `VolumeBackup=`.
    pub backup_times: Vec<String>,
    /// `VolumeBackup=deployment`.
    pub backup_before_deployment: bool,
    /// The calendar times of `VolumeVerify=`.
    pub verify_times: Vec<String>,
    /// `VolumeDump=`: a command whose output is backed up in place of the files.
    pub dump: Option<String>,
    /// `VolumeKeepReplacedSec=`: how long to keep data that a failover or a restore has set aside.
    pub keep_replaced: Option<Duration>,
}

/// What becomes of the volumes of a unit that leaves its machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeMode {
    /// They stay behind.
    Local,
    /// They stay behind, and that does not matter.
    Scratch,
    /// They are copied to the next machine.
    Follow,
    /// Other machines have replicas.
    Replicate {
        /// `VolumeSize=`, in bytes.
        size: u64,
        /// `VolumeMaxLossSec=`.
        max_loss: Duration,
    },
}

impl VolumeMode {
    /// Whether the cluster keeps track of the one valid directory.
    pub fn is_managed(self) -> bool {
        matches!(self, VolumeMode::Follow | VolumeMode::Replicate { .. })
    }

    /// Whether other machines keep replicas.
    pub fn is_replicated(self) -> bool {
        matches!(self, VolumeMode::Replicate { .. })
    }

    /// Chooses the mode of a volume whose units disagree: `replicate` with the largest size, then
    /// `follow`, then the others.
    pub fn strongest(modes: impl IntoIterator<Item = Self>) -> Option<Self> {
        modes
            .into_iter()
            .max_by_key(|mode| (mode.is_managed(), mode.size()))
    }

    /// The size of a replicated volume.
    pub fn size(self) -> Option<u64> {
        match self {
            VolumeMode::Replicate { size, .. } => Some(size),
            _ => None,
        }
    }

    /// The value of the option.
    pub fn as_str(self) -> &'static str {
        match self {
            VolumeMode::Local => "local",
            VolumeMode::Scratch => "scratch",
            VolumeMode::Follow => "follow",
            VolumeMode::Replicate { .. } => "replicate",
        }
    }
}

/// What a machine allows the units of a managed volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// The machine has the valid directory.
    Granted,
    /// No unit may start, for this reason.
    Waiting(String),
    /// The units must stop, for this reason.
    Revoked(String),
}

/// The names in one line.
pub fn list<'a>(names: impl IntoIterator<Item = &'a VolumeName>) -> String {
    Vec::from_iter(names.into_iter().map(VolumeName::to_string)).join(", ")
}
