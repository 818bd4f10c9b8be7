//! Changes to the cluster's records, as a watch delivers them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use unitfile::{Hash, UnitFile, UnitName};

use crate::change_set::ChangedItem;
use crate::condition::{Checker, Checks, Condition, Subject};
use crate::deployment::{Content, PartId, SetRecord};
use crate::encoding::{epoch, is_default};
use crate::fence::Claim;
use crate::maintenance::{Displaced, Reboot};
use crate::operation::Operation;
use crate::rollout::RolloutProgress;
use crate::superseded::{Absence, Boot, Servers};
use crate::volume::VolumeChange;
use crate::{
    Assignment, Cordon, Losses, LostMachine, Machine, MachineId, MoveRequest, RanOn, Reschedule,
    Rollout, UnitRecord, UnitState,
};

/// A record that was written or deleted. `None` stands for a deleted record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordChange {
    /// `file/<hash>`
    File(Hash, Option<FileRecord>),
    /// `unit/<unit>`
    Unit(UnitName, Option<UnitRecord>),
    /// `machine/<machine>`
    Machine(MachineId, Option<Machine>),
    /// `metadata/<machine>/<key>`
    Metadata(MachineId, String, Option<String>),
    /// `cordon/<machine>`
    Cordon(MachineId, Option<Cordon>),
    /// `lost/<machine>`
    Lost(MachineId, Option<LostMachine>),
    /// `losses/<machine>`: how often the machine was lost in a row.
    Losses(MachineId, Option<Losses>),
    /// `forgotten/<machine>`, and whether the record exists.
    Forgotten(MachineId, bool),
    /// `move/<unit>`
    MoveRequest(UnitName, Option<MoveRequest>),
    /// `schedule/<machine>/<unit>`
    Assignment(MachineId, UnitName, Option<Assignment>),
    /// `schedule/<machine>/<unit>` with an order to remove the unit in place of an assignment.
    Removal(MachineId, UnitName),
    /// `destroyed/<unit>`, and the revision of its last write.
    Destroyed(UnitName, Option<i64>),
    /// `schedule/<machine>`
    ScheduleHeader(MachineId, Option<ScheduleHeader>),
    /// `target/<unit>`: the machine of a unit that is not global.
    Target(UnitName, Option<MachineId>),
    /// `state/<unit>/<machine>`
    UnitState(UnitName, MachineId, Option<UnitState>),
    /// `reschedule/<unit>`
    Reschedule(UnitName, Option<Reschedule>),
    /// `ran/<unit>`
    RanOn(UnitName, Option<RanOn>),
    /// `rollout/<service>`
    Rollout(UnitName, Option<Rollout>),
    /// `rollout/<service>/<revision>`. Its deletion changes nothing: the rollout has replaced it.
    RolloutProgress(UnitName, RolloutProgress),
    /// `set/<set>`
    Set(Arc<str>, Option<SetRecord>),
    /// `deployment/<id>/<index>`
    DeploymentPart(PartId, Option<Arc<Content>>),
    /// `operation/<number>`, or `operation/<subject>` as in 1.3.0.
    Operation(String, Option<Operation>),
    /// `reboot`
    Reboot(Option<Box<Reboot>>),
    /// `displaced/<machine>`
    Displaced(MachineId, Option<Displaced>),
    /// `claim/<unit>`
    Claim(UnitName, Option<Claim>),
    /// A record about volumes.
    Volume(Box<VolumeChange>),
    /// `checks/<machine>`
    Checks(Checker, Option<Checks>),
    /// `condition/<machine>/<subject>`
    Condition(MachineId, Subject, Option<Condition>),
    /// `servers/<machine>/<boot>`
    Servers(Boot, Option<Servers>),
    /// `superseded/<name>`
    Superseded(String, Option<Absence>),
    /// `leader`
    Leader(Option<MachineId>),
}

/// The record `file/<hash>`: a unit file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileRecord {
    /// The unit file.
    pub file: Arc<UnitFile>,
    /// The revision of the record's last write. The leader compares it when it deletes unused
    /// files, so that a file submitted again in the meantime survives.
    pub revision: i64,
}

/// The record `schedule/<machine>`: for which registration, and in which epoch, the machine's
/// schedule was decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleHeader {
    /// The machine's generation.
    pub generation: i64,
    /// The epoch of the schedule.
    #[serde(
        deserialize_with = "epoch",
        default,
        skip_serializing_if = "is_default"
    )]
    pub epoch: u64,
}

impl RecordChange {
    /// The item that readers must look at again after this change, if there is one.
    pub(crate) fn changed_item(&self) -> Option<ChangedItem> {
        Some(match self {
            RecordChange::File(hash, _) => ChangedItem::File(*hash),
            RecordChange::Unit(unit, _)
            | RecordChange::Target(unit, _)
            | RecordChange::MoveRequest(unit, _)
            | RecordChange::Destroyed(unit, _)
            | RecordChange::RanOn(unit, _)
            | RecordChange::Reschedule(unit, _) => ChangedItem::Unit(unit.clone()),
            RecordChange::Machine(machine, _)
            | RecordChange::Metadata(machine, ..)
            | RecordChange::Cordon(machine, _)
            | RecordChange::Lost(machine, _)
            | RecordChange::Losses(machine, _)
            | RecordChange::Forgotten(machine, _)
            | RecordChange::ScheduleHeader(machine, _) => ChangedItem::Machine(machine.clone()),
            RecordChange::Assignment(machine, unit, _) | RecordChange::Removal(machine, unit) => {
                ChangedItem::Assignment(machine.clone(), unit.clone())
            }
            RecordChange::UnitState(unit, machine, _) => {
                ChangedItem::UnitState(unit.clone(), machine.clone())
            }
            RecordChange::Condition(machine, subject, _) if subject.affects_placement() => {
                ChangedItem::Machine(machine.clone())
            }
            RecordChange::Condition(machine, Subject::Site(_), _) => {
                ChangedItem::Site(machine.clone())
            }
            // `Cluster` adds what a rollout or a deployment affects
            RecordChange::Leader(_)
            | RecordChange::Operation(..)
            | RecordChange::Reboot(_)
            | RecordChange::Displaced(..)
            | RecordChange::Claim(..)
            | RecordChange::Checks(..)
            | RecordChange::Servers(..)
            | RecordChange::Superseded(..)
            | RecordChange::Condition(..)
            | RecordChange::Volume(_)
            | RecordChange::Rollout(..)
            | RecordChange::RolloutProgress(..)
            | RecordChange::Set(..)
            | RecordChange::DeploymentPart(..) => return None,
        })
    }
}
