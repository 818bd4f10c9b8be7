//! Why a volume keeps a unit from a machine.

use unitfile::UnitName;

use super::VolumeName;
use crate::MachineId;

/// Why a volume keeps a unit from a machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeRefusal {
    /// The machine with the volume of this unit is offline, and no replica here is recent enough.
    HolderOffline(UnitName, VolumeName, MachineId),
    /// That machine has lost the volume of this unit, and no replica here is recent enough.
    DataLost(UnitName, VolumeName, MachineId),
    /// As `HolderOffline`, but the machine was removed from the cluster.
    HolderRemoved(UnitName, VolumeName, MachineId),
    /// The volume of this unit is not managed yet, and its data is on that machine.
    DataElsewhere(UnitName, VolumeName, MachineId),
    /// The holder is lost, and only other machines have recent replicas.
    NoReplica(VolumeName),
    /// This unit has the same volume, and is on another machine.
    SharedWith(UnitName),
    /// The machine has failed to get a copy, for this reason.
    CopyFailed(VolumeName, String),
    /// The machine has no btrfs.
    NoBtrfs,
}

impl VolumeRefusal {
    /// Changes `HolderOffline` to `HolderRemoved` if the machine with the volume is no longer a
    /// member. The scheduler cannot tell, because it does not know the members.
    pub fn note_removal(&mut self, is_member: impl Fn(&MachineId) -> bool) {
        if let VolumeRefusal::HolderOffline(unit, volume, holder) = self.clone()
            && !is_member(&holder)
        {
            *self = VolumeRefusal::HolderRemoved(unit, volume, holder);
        }
    }

    /// Completes a sentence about the machines that refuse the unit.
    pub(crate) fn describe(&self, machines: usize) -> String {
        let verb = |singular: &'static str, plural| if machines == 1 { singular } else { plural };
        let (lacks, has) = (verb("lacks", "lack"), verb("has", "have"));
        match self {
            VolumeRefusal::HolderOffline(_, volume, holder) => {
                let holder = holder.short();
                format!("{lacks} {volume}, which is on the offline machine {holder}")
            }
            VolumeRefusal::DataLost(_, volume, holder) => {
                format!(
                    "{lacks} {volume}, which machine {} has lost",
                    holder.short()
                )
            }
            VolumeRefusal::HolderRemoved(_, volume, holder) => {
                format!(
                    "{lacks} {volume}, which was on the removed machine {}",
                    holder.short()
                )
            }
            VolumeRefusal::DataElsewhere(_, volume, machine) => {
                format!("{lacks} {volume}, which is on machine {}", machine.short())
            }
            VolumeRefusal::NoReplica(volume) => {
                format!("{lacks} a recent replica of {volume}")
            }
            VolumeRefusal::SharedWith(unit) => {
                let does = verb("does", "do");
                format!("{does} not run {unit}, which has the same volume")
            }
            VolumeRefusal::CopyFailed(volume, problem) => {
                format!("{has} failed to copy {volume}: {problem}")
            }
            VolumeRefusal::NoBtrfs => format!("{has} no btrfs (VolumeMode=replicate)"),
        }
    }

    /// What an operator can do about the refusal, in the imperative.
    pub(crate) fn remedy(&self) -> String {
        match self {
            VolumeRefusal::HolderOffline(unit, _, holder) => format!(
                "start machine {}, or {}",
                holder.short(),
                without_holder(unit)
            ),
            VolumeRefusal::DataLost(unit, ..) => format!(
                "continue with a backup (\"fleetctl volume restore {unit}\") or with older data \
                 (\"fleetctl volume adopt {unit}\")"
            ),
            VolumeRefusal::HolderRemoved(unit, ..) => without_holder(unit),
            VolumeRefusal::DataElsewhere(unit, _, machine) => format!(
                "use that data (\"fleetctl volume adopt --machine {} {unit}\"), or start without it \
                 (\"fleetctl volume adopt --empty {unit}\")",
                machine.short()
            ),
            VolumeRefusal::NoReplica(_) => "let a machine with a replica run the unit".to_owned(),
            VolumeRefusal::SharedWith(unit) => format!("move {unit} to this machine"),
            VolumeRefusal::CopyFailed(..) => {
                "remove the cause; the machine is tried again after a pause".to_owned()
            }
            VolumeRefusal::NoBtrfs => {
                "install btrfs-progs and a kernel with btrfs on this machine".to_owned()
            }
        }
    }
}

fn without_holder(unit: &UnitName) -> String {
    format!(
        "continue with a backup (\"fleetctl volume restore {unit}\"), with an older replica \
         (\"fleetctl volume adopt {unit}\") or without data (\"fleetctl volume adopt --empty {unit}\")"
    )
}
