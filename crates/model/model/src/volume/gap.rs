//! Why a volume is not protected better.
//!
//! The *holder* is the machine with the volume's valid directory. A replicated volume is stored in
//! an *image*, a file system of the size `VolumeSize=`.

use std::time::Duration;

use unitfile::UnitName;

use super::{Shortfall, VolumeName};
use crate::condition::Subject;
use crate::{MachineId, format_time_span};

/// One reason why a volume is not protected better.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gap {
    /// The units have no `VolumeMode=`.
    Local,
    /// The units have `VolumeMode=follow`.
    NotReplicated,
    /// A unit stays assigned to a lost machine.
    Pinned,
    /// The machine with the valid directory is not registered.
    HolderOffline(MachineId),
    /// The holder has found that its directory is gone.
    HolderLost(MachineId),
    /// A machine cannot provide the `VolumeSize=`.
    Shortfall(Shortfall),
    /// The image is nearly full.
    Full,
    /// The holder has chosen no machine for a replica.
    NoReplica,
    /// The machine of a replica is not registered.
    ReplicaOffline(MachineId),
    /// A machine gets no snapshots, for this reason.
    ReplicaFails(MachineId, String),
    /// A machine has no snapshot of the present generation yet.
    ReplicaIncomplete(MachineId),
    /// A replica differs from the holder's data.
    ReplicaDiffers(MachineId),
    /// A replica has this age, which is too high for a failover.
    ReplicaBehind(MachineId, Duration),
    /// This volume must fail over to the same machine, and has no recent replica there.
    TiedVolume(VolumeName),
    /// The machines with recent replicas are not of the kind that the units need.
    Unsuitable,
    /// The units would fail on each machine with a recent replica, because it lacks this.
    SuccessorsLack(Vec<(MachineId, Subject)>),
    /// No unit has a calendar time in `VolumeBackup=`.
    NoSchedule,
    /// A unit lacks a backup that it should have, for this reason.
    BackupFault(UnitName, String),
    /// All backups of a unit are on the holder.
    BackupBeside(UnitName),
    /// A restore would not get the latest backup of a unit, for this reason.
    BackupMissing(UnitName, String),
    /// The repository with the latest backup of a unit fails `restic check`, with this error.
    BackupDamaged(UnitName, String),
    /// The holder has published no result about the latest backup of a unit.
    BackupUnchecked(UnitName),
}

impl Gap {
    /// Whether something is broken. The other gaps follow from the set-up, or close by themselves.
    pub fn is_problem(&self) -> bool {
        use Gap::{
            BackupBeside, BackupUnchecked, Local, NoReplica, NoSchedule, NotReplicated, Pinned,
            ReplicaIncomplete,
        };
        !matches!(
            self,
            Local
                | NotReplicated
                | Pinned
                | NoReplica
                | ReplicaIncomplete(_)
                | NoSchedule
                | BackupBeside(_)
                | BackupUnchecked(_)
        )
    }

    /// One sentence about the gap of a volume.
    pub fn describe(&self, name: &VolumeName) -> String {
        match self {
            Gap::Local => format!("Replicas and backups of {name} need a VolumeMode=."),
            Gap::NotReplicated => format!("A failover of {name} needs VolumeMode=replicate."),
            Gap::Pinned => {
                format!("Sticky= or MachineID= keeps the units of {name} from a failover.")
            }
            Gap::HolderOffline(id) => format!(
                "The latest data of {name} is on the offline machine {}.",
                id.short()
            ),
            Gap::HolderLost(id) => format!(
                "Machine {} has lost {name}; see \"fleetctl why\".",
                id.short()
            ),
            Gap::Shortfall(shortfall) => format!("{shortfall}."),
            Gap::Full => format!("{name} is nearly full; raise VolumeSize=, or delete data."),
            Gap::NoReplica => format!(
                "A replica of {name} needs another machine with btrfs that may run its units."
            ),
            Gap::ReplicaOffline(id) => format!(
                "A replica of {name} is missing: machine {} is offline.",
                id.short()
            ),
            Gap::ReplicaFails(id, problem) => {
                format!("Machine {} cannot replicate {name}: {problem}.", id.short())
            }
            Gap::ReplicaDiffers(id) => format!(
                "The replica of {name} on machine {} differs from the unit's data, and does not take over by itself.",
                id.short()
            ),
            Gap::ReplicaIncomplete(id) => format!(
                "The replica of {name} on machine {} is not complete yet.",
                id.short()
            ),
            Gap::ReplicaBehind(id, age) => format!(
                "The replica of {name} on machine {} is {} old, too old for VolumeMaxLossSec=.",
                id.short(),
                format_time_span(age.as_secs())
            ),
            Gap::TiedVolume(other) => format!(
                "{name} fails over only with {other}, and no machine has recent replicas of both."
            ),
            Gap::Unsuitable => format!(
                "No machine with a recent replica of {name} may run its units; see \"fleetctl why\"."
            ),
            Gap::SuccessorsLack(lacks) => {
                let lacks = lacks.iter().map(|(id, subject)| {
                    format!("machine {} lacks {}", id.short(), subject.describe())
                });
                format!(
                    "The units of {name} cannot fail over: {}.",
                    Vec::from_iter(lacks).join("; ")
                )
            }
            Gap::BackupMissing(unit, reason) => {
                let end = if reason.ends_with(['.', '?']) {
                    ""
                } else {
                    "."
                };
                format!("The latest backup of {unit} cannot be restored: {reason}{end}")
            }
            Gap::BackupDamaged(unit, error) => format!(
                "The backup repository of {unit} is damaged; repair it with restic, or move it aside and run \"fleetctl volume backup {unit}\": {error}."
            ),
            Gap::BackupUnchecked(unit) => {
                format!("The latest backup of {unit} is not checked yet.")
            }
            Gap::NoSchedule => format!("Regular backups of {name} need a time in VolumeBackup=."),
            Gap::BackupFault(unit, fault) => format!("The backup of {unit} {fault}."),
            Gap::BackupBeside(unit) => format!(
                "All backups of {unit} are on the machine of {name}; \"fleetctl volume target\" keeps them outside."
            ),
        }
    }
}
