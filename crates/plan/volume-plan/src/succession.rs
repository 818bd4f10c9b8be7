//! Whether a machine may take the place of a volume's holder.

use std::time::Duration;

use model::volume::{VolumeMode, VolumeName};
use model::{Cluster, MachineId};

/// Whether the holder of a volume can send its directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Succession {
    /// The machine could not read the present records.
    #[default]
    Unknown,
    /// The holder is registered, and has not lost its data.
    HolderOnline,
    /// The holder is lost. This machine has the newest replica of this generation, which is recent
    /// enough.
    Successor(u64),
    /// The holder is lost. This machine has a recent replica, and that machine a newer one.
    Behind(MachineId),
    /// The holder is lost, and this machine cannot take its place.
    HolderOffline,
}

/// What a successor knows about the holder that it is about to replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HolderAbsence {
    /// For how long the successor has seen the holder down.
    pub duration: Duration,
    /// Whether the holder's machine has just answered on the network.
    pub answers: bool,
}

impl HolderAbsence {
    /// How long a successor waits in any case. The holder's guard needs a second to close the volume. The
    /// rest lets a holder keep its volume through a short outage. That delays no failover, because the
    /// claims of the holder's units last for three seconds.
    pub const MIN: Duration = Duration::from_millis(2600);

    /// How long a successor waits for a holder that answers, and is probably about to register again.
    const MAX: Duration = Duration::from_secs(15);

    /// Whether the successor may take over.
    pub fn is_final(self) -> bool {
        self.duration >= if self.answers { Self::MAX } else { Self::MIN }
    }
}

impl Succession {
    /// The machine whose replica this one must copy before it takes over.
    pub fn newer_replica(&self) -> Option<&MachineId> {
        match self {
            Succession::Behind(machine) => Some(machine),
            _ => None,
        }
    }

    /// Judges the holder and the replicas of a volume. `mode` is that of the machine's units.
    pub fn judge(
        cluster: &Cluster,
        name: &VolumeName,
        machine: &MachineId,
        mode: Option<VolumeMode>,
        now: Duration,
    ) -> Succession {
        let records = &cluster.volumes;
        if records
            .managed(name)
            .is_some_and(|record| !record.lost && cluster.machines.contains_key(&record.machine))
        {
            return Succession::HolderOnline;
        }
        let (Some(record), Some(VolumeMode::Replicate { max_loss, .. })) =
            (records.managed(name), mode)
        else {
            return Succession::HolderOffline;
        };
        let is_recent = records.successors(name, max_loss, now).contains(&machine);
        match &records.newest_replicas(name)[..] {
            newest if is_recent && newest.contains(&machine) => {
                Succession::Successor(record.generation)
            }
            [newest, ..] if is_recent => Succession::Behind((*newest).clone()),
            _ => Succession::HolderOffline,
        }
    }
}
