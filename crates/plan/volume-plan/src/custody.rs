//! What a machine keeps on its disk about a volume.
//!
//! One directory in the cluster has the volume's valid data. A new generation begins whenever
//! another directory becomes the valid one, as after a move or a restore.
//!
//! A machine becomes the holder in three steps: it notes a `claim`, writes the volume's record, and
//! installs the directory, which turns the claim into `held`. If two machines compete, the write of
//! the record decides.

use std::time::Duration;

use model::MachineId;
use model::encoding::is_default;
use model::volume::{State, VolumeRecord};
use serde::{Deserialize, Serialize};

/// A machine's own knowledge of its directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Custody {
    /// The generation that the directory has. It is noted only after the record has named it.
    pub held: Option<Stamp>,
    /// Tells two generations with the same number apart, which restored records can cause.
    #[serde(skip_serializing_if = "is_default")]
    pub branch: u64,
    /// Whether another machine may have taken a complete copy of that generation.
    pub released: bool,
    /// The generation that the machine is about to hold.
    pub claim: Option<Claim>,
    /// The size of the image that contains the directory; none for a plain directory.
    pub size: Option<u64>,
}

/// One generation of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// When the first generation began, in milliseconds since the Unix epoch. It tells the volume
    /// from one with the same name in another cluster.
    pub origin: u64,
    /// See [`VolumeRecord::generation`].
    pub generation: u64,
}

/// A complete directory that becomes the valid one, unless another machine is faster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The generation that it would be.
    pub stamp: Stamp,
    /// Where it is.
    pub source: Source,
    /// Why it becomes the valid one.
    pub reason: Reason,
    /// Tells two generations with the same number apart, which restored records can cause.
    #[serde(default, skip_serializing_if = "is_default")]
    pub branch: u64,
    /// The state that the directory has; none for a backup, or data of unknown descent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<State>,
}

/// Why a machine claims a generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The volume is new or stays with its holder, or an operator has chosen its data.
    Choice,
    /// The directory is a complete copy of the previous generation.
    Copy,
    /// The holder is lost, and the machine has the newest replica.
    Failover,
}

/// Where a claimed directory is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// At the volume's path, if it exists at all.
    InPlace,
    /// Beside it, copied from the previous holder.
    Incoming,
    /// Beside it, from a backup or empty.
    Restored,
    /// It is the newest snapshot in the machine's image.
    Replica {
        /// The size of the image.
        size: u64,
    },
    /// In the machine's image, from a backup or empty.
    Subvolume {
        /// The size of the image.
        size: u64,
    },
}

impl Stamp {
    /// The generation that a record names.
    pub fn of(record: &VolumeRecord) -> Stamp {
        Stamp {
            origin: record.origin,
            generation: record.generation,
        }
    }

    /// Returns the state that includes all writes of this generation.
    pub(crate) fn with_all_writes(self, branch: u64) -> State {
        State {
            origin: self.origin,
            generation: self.generation,
            branch,
            snapshot: State::END,
        }
    }

    pub(crate) fn is_after(self, record: &VolumeRecord) -> bool {
        self.origin == record.origin && self.generation > record.generation
    }
}

impl Custody {
    /// Whether another machine has taken over the directory that `machine` holds. A record that is
    /// behind the disk does not show that: it was restored from a backup.
    pub fn is_superseded(self, record: &VolumeRecord, machine: &MachineId) -> bool {
        record.machine != *machine && self.held.is_some_and(|held| !held.is_after(record))
    }

    /// Whether the directory is inside an image, as for a replicated volume.
    pub fn has_image(self) -> bool {
        self.size.is_some()
    }

    /// The state of the machine's directory.
    pub fn state(self) -> Option<State> {
        self.held.map(|stamp| stamp.with_all_writes(self.branch))
    }

    /// Adds a claim on the generation after all that the machine knows of. For example, if
    /// restored records name generation 3, the machine holds 5 and `base` has 4, it claims 6.
    pub fn claiming(
        self,
        source: Source,
        base: Option<State>,
        record: Option<&VolumeRecord>,
        now: Duration,
    ) -> Custody {
        let later = self
            .held
            .filter(|held| record.is_none_or(|record| held.is_after(record)));
        let latest = later.or(record.map(Stamp::of)).unwrap_or(Stamp {
            origin: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
            generation: 0,
        });
        let stamp = Stamp {
            generation: latest
                .generation
                .max(base.map_or(0, |base| base.generation))
                + 1,
            ..latest
        };
        Custody {
            claim: Some(Claim {
                stamp,
                source,
                reason: Reason::Choice,
                // the time serves as a unique number, so a wrong clock does no harm
                branch: u64::try_from(now.as_micros()).unwrap_or(u64::MAX),
                base,
            }),
            ..self
        }
    }

    /// Gives the claim another reason.
    pub(crate) fn because(self, reason: Reason) -> Custody {
        Custody {
            claim: self.claim.map(|claim| Claim { reason, ..claim }),
            ..self
        }
    }
}
