//! What a machine does next with a volume.
//!
//! The *record* is the volume's entry in the registry. The *custody* is the machine's note on its
//! own disk, with the generation that it holds or claims.

use std::time::Duration;

use model::MachineId;
use model::volume::{Access, OldKind, VolumeRecord};
use serde::{Deserialize, Serialize};

use crate::{Claim, Custody, Reason, Source};

/// The result of planning.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// What the units may do; it takes effect before the step. None if the volume is not managed here.
    pub access: Option<Access>,
    /// The next step; none if the machine waits or has nothing to do.
    pub step: Option<Step>,
}

impl Plan {
    pub(crate) fn new(access: Access, step: Step) -> Plan {
        Plan {
            access: Some(access),
            step: Some(step),
        }
    }

    pub(crate) fn waiting(reason: impl Into<String>) -> Plan {
        Plan {
            access: Some(Access::Waiting(reason.into())),
            step: None,
        }
    }
}

/// Something to do with a volume. [`Custody::after`] has the note that follows each.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a plan has one step at a time")]
pub enum Step {
    /// Write this custody to the disk.
    Note(Custody),
    /// Write the record, unless it has changed.
    Write(VolumeRecord),
    /// Copy from the holder. It is abandoned when the plan has another step.
    Pull(Pull),
    /// Put the claimed directory in place, and set the present one aside.
    Install(Claim),
    /// Remove the directory from the volume's path, and keep its data as an earlier state.
    SetAside(OldKind),
    /// Delete what was copied from another machine. A replica that has diverged is set aside.
    Discard,
    /// Copy the plain directory into an image of this size.
    Pack(u64),
    /// Mount the directory in the image at the volume's path.
    Mount,
    /// Put that directory under the guard, and make it writable.
    Open,
    /// Move that mount into `/var/lib/private`, or out of it.
    Relocate,
    /// Grow the image to this size.
    Grow(u64),
    /// Copy the directory out of its image.
    Unpack,
}

impl Step {
    /// Whether a write to the directory would be lost from this step on. The units are down by then, and
    /// all other processes that write to it must end first.
    pub fn ends_writing(&self, custody: &Custody) -> bool {
        match self {
            Step::Note(next) => next.released && !custody.released,
            Step::Install(claim) => claim.source != Source::InPlace && custody.held.is_some(),
            Step::SetAside(_) | Step::Pack(_) | Step::Unpack => true,
            Step::Write(_)
            | Step::Pull(_)
            | Step::Discard
            | Step::Mount
            | Step::Open
            | Step::Relocate
            | Step::Grow(_) => false,
        }
    }
}

/// A copy from the holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// The holder.
    pub from: MachineId,
    /// The machine whose replica is copied instead, because the holder is lost.
    pub replica: Option<MachineId>,
    /// The generation that the holder has.
    pub generation: u64,
    /// The size of a replicated volume. Its live pass continues until it is abandoned.
    pub size: Option<u64>,
    /// Whether the directory may change meanwhile.
    pub pass: Pass,
    /// Whether the machine may delete its snapshots to make room for a full copy.
    pub may_drop: bool,
}

/// Whether a directory may change while it is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pass {
    /// The units are running.
    Live,
    /// The holder has released the volume.
    Final,
}

impl Custody {
    /// The custody to note when a step has succeeded. A step can be repeated until that is on the disk.
    pub fn after(self, step: &Step, record: Option<&VolumeRecord>, now: Duration) -> Custody {
        match *step {
            Step::Note(custody) => custody,
            Step::Install(Claim {
                stamp,
                source,
                branch,
                ..
            }) => Custody {
                held: Some(stamp),
                branch,
                size: match source {
                    Source::InPlace => self.size,
                    Source::Replica { size } | Source::Subvolume { size } => Some(size),
                    Source::Incoming | Source::Restored => None,
                },
                ..Custody::default()
            },
            Step::SetAside(_) => Custody {
                claim: self.claim,
                ..Custody::default()
            },
            Step::Pack(size) | Step::Grow(size) => Custody {
                size: Some(size),
                ..self
            },
            // Unpacking only copies the data to where a restore would put it. The copy then becomes
            // the valid directory like any other, through a claim on the next generation.
            Step::Unpack => self
                .claiming(Source::Restored, self.state(), record, now)
                .because(Reason::Copy),
            Step::Write(_)
            | Step::Pull(_)
            | Step::Discard
            | Step::Mount
            | Step::Open
            | Step::Relocate => self,
        }
    }
}
