//! All that a plan depends on.

use std::collections::BTreeSet;
use std::time::Duration;

use model::MachineId;
use model::volume::{Fidelity, State, VolumeMode, VolumeRecord};

use crate::{Custody, Pass, Succession};

/// One volume as one machine sees it.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    /// This machine.
    pub machine: &'a MachineId,
    /// The time since the Unix epoch.
    pub now: Duration,
    /// The volume's record, as last seen.
    pub record: Option<&'a VolumeRecord>,
    /// Whether the records were restored a moment ago. Other machines may be about to correct them.
    pub is_after_rollback: bool,
    /// The machine's own note of which generation its directory has, and which it is claiming.
    pub custody: &'a Custody,
    /// What is at the volume's path.
    pub directory: Directory,
    /// Whether [`Step::Open`](crate::Step::Open) has made the directory writable, and the lease has
    /// lasted since.
    pub is_open: bool,
    /// The size of the machine's image, if it has one.
    pub image: Option<u64>,
    /// What the machine's units need.
    pub demand: Demand,
    /// What the machine has of another machine's directory.
    pub copied: Copied,
    /// The machine's newest snapshot, if that is known.
    pub replica: Option<State>,
    /// Whether that snapshot equals the holder's.
    pub fidelity: Fidelity,
    /// Whether the holder can send its directory, or else whether this machine may take over.
    pub succession: &'a Succession,
    /// The machines that should keep replicas of this machine's directory, if that is known.
    pub replicas: Option<&'a BTreeSet<MachineId>>,
    /// The size that the units want, if all images of the volume are known to have room for it; see
    /// [`size_to_grow_to`](crate::size_to_grow_to).
    pub growth: Option<u64>,
    /// Whether the valid directory is known to exist; see [`model::Cluster::has_valid_directory`].
    pub has_valid_directory: bool,
}

/// What is at the path of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directory {
    /// The directory, or nothing if no unit has created it yet.
    Present,
    /// The directory has disappeared, or its file system is not mounted.
    Missing,
    /// The image cannot be mounted, or its file system has failed.
    Broken,
    /// The image is mounted where systemd does not expect it, because `DynamicUser=` has changed.
    Misplaced,
}

/// What the units of a machine need of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Demand {
    /// The mode of the units that are assigned to the machine; none without such units.
    pub mode: Option<VolumeMode>,
    /// Their `VolumeKeepReplacedSec=`.
    pub keep_replaced: Option<Duration>,
    /// Whether the machine has the file of any of the volume's units, so that systemd could start it.
    pub has_units: bool,
    /// Whether any of them may have processes.
    pub is_up: bool,
}

impl Demand {
    /// Whether the schedule assigns any of the volume's units to the machine.
    pub(crate) fn has_assigned_units(self) -> bool {
        self.mode.is_some()
    }
}

/// What a machine has of another machine's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copied {
    /// Nothing.
    Nothing,
    /// Parts, or a state of unknown age.
    Leftovers,
    /// Snapshots that must be deleted before the full copy that the machine needs.
    Obstructing,
    /// A copy of this generation. The pass says whether the units were still running during the
    /// copy, or the holder had released the volume.
    Generation(u64, Pass),
}
