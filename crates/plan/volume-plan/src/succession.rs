//! Whether a machine may take the place of a volume's holder.

use std::time::Duration;

use model::volume::{State, VolumeMode, VolumeName, VolumeRecord};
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
    /// This machine would be the successor, but the holder may still be booting.
    AwaitsBoot,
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
    /// Whether the successor has booted since it last heard from the holder. Both have then probably
    /// lost their power, and the holder boots more slowly.
    pub spans_boot: bool,
    /// Whether an operator has removed the holder from the cluster.
    pub is_removed: bool,
}

impl HolderAbsence {
    /// How long a successor waits in any case. The holder's guard needs a second to close the volume. The
    /// rest lets a holder keep its volume through a short outage. That delays no failover, because the
    /// claims of the holder's units last for three seconds.
    pub const MIN: Duration = Duration::from_millis(2600);

    /// How long a successor waits for a holder that answers, and is probably about to register again.
    const MAX: Duration = Duration::from_secs(15);

    /// How much longer a successor waits for a holder that may be booting. The self-test of a
    /// server takes that long.
    const BOOT: Duration = Duration::from_secs(120);

    /// Returns the succession that applies while the successor, whose snapshot is `replica`, must
    /// still wait. None if it may take over.
    pub fn postponement(self, record: &VolumeRecord, replica: Option<State>) -> Option<Succession> {
        let has_more_writes = !record.lost && !record.is_complete(replica);
        let boot_time = if self.spans_boot && has_more_writes && !self.is_removed {
            Self::BOOT
        } else {
            Duration::ZERO
        };
        match self.duration.checked_sub(boot_time) {
            None => Some(Succession::AwaitsBoot),
            Some(rest) => {
                let limit = if self.answers { Self::MAX } else { Self::MIN };
                (rest < limit).then_some(Succession::Unknown)
            }
        }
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
        match &records.newest_replicas_for(name, machine)[..] {
            newest if is_recent && newest.contains(&machine) => {
                Succession::Successor(record.generation)
            }
            [newest, ..] if is_recent => Succession::Behind((*newest).clone()),
            _ => Succession::HolderOffline,
        }
    }
}
