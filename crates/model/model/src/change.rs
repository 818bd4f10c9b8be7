//! Changes that the leader makes to the schedule.

use std::fmt;

use unitfile::{Hash, UnitName};

use crate::refusal::Refusal;
use crate::{
    Assignment, Losses, LostMachine, MachineId, RanOn, RecordChange, Reschedule, ScheduleHeader,
};

/// One step of a plan. The records that it changes are written in one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Assigns a unit to a machine, or updates the unit file or desired state of an assignment.
    Assign {
        /// The unit.
        unit: UnitName,
        /// The machine.
        machine: MachineId,
        /// The new assignment.
        assignment: Assignment,
        /// Whether the unit is global. A global unit has no target record.
        global: bool,
    },
    /// Moves a unit that is not global from one machine to another.
    Move {
        /// The unit.
        unit: UnitName,
        /// The machine that the unit leaves.
        from: MachineId,
        /// The machine that the unit is moved to.
        to: MachineId,
        /// The assignment on the new machine.
        assignment: Assignment,
        /// Why the unit leaves its machine.
        reason: EvictionReason,
        /// Whether the old machine is ordered to remove the unit; see [`Change::Unassign`].
        order_removal: bool,
    },
    /// Takes a unit off a machine without placing it on another.
    Unassign {
        /// The unit.
        unit: UnitName,
        /// The machine.
        machine: MachineId,
        /// Why the unit leaves its machine.
        reason: EvictionReason,
        /// Whether to delete the target record of the unit as well.
        clear_target: bool,
        /// Whether to order the machine to stop and remove the unit. The order stays until the
        /// machine has confirmed it. A machine that shut down in good order or was forgotten gets
        /// no order.
        order_removal: bool,
    },
    /// Deletes the record of a destroyed unit: every machine that has the unit is ordered to remove
    /// it.
    FinishDestroy {
        /// The unit.
        unit: UnitName,
    },
    /// Deletes an assignment or removal order without a new order to the machine, because the
    /// machine will not return or a new epoch begins.
    DeleteAssignment {
        /// The unit.
        unit: UnitName,
        /// The machine.
        machine: MachineId,
    },
    /// Deletes the target record of a unit that has become global or is on no machine.
    ClearTarget {
        /// The unit.
        unit: UnitName,
    },
    /// Deletes the schedule header of a lost machine.
    DeleteSchedule {
        /// The machine.
        machine: MachineId,
    },
    /// Deletes an operator's request to move a unit, which was carried out or cannot be.
    FinishMoveRequest {
        /// The unit.
        unit: UnitName,
    },
    /// Records that a unit was moved because it failed repeatedly, so that it is moved only once.
    RecordReschedule {
        /// The unit.
        unit: UnitName,
        /// The machine on which the unit failed, and its unit file.
        reschedule: Reschedule,
    },
    /// Deletes the record of earlier attempts: the unit has a new unit file or is not to run.
    ClearReschedule {
        /// The unit.
        unit: UnitName,
    },
    /// Records the machines on which a unit with conditions has run.
    RecordRanOn {
        /// The unit.
        unit: UnitName,
        /// The machines; none if the unit does not exist any more.
        record: Option<RanOn>,
    },
    /// Records that a machine is lost or leaving, or updates that record.
    MarkLost {
        /// The machine.
        machine: MachineId,
        /// Since when, and whether its units stay assigned to it.
        record: LostMachine,
    },
    /// Deletes the records that a machine is lost or forgotten: it has returned, or nothing refers
    /// to it any more.
    ClearLost {
        /// The machine.
        machine: MachineId,
    },
    /// Records how often a machine was lost lately.
    CountLosses {
        /// The machine.
        machine: MachineId,
        /// Its losses; none if they no longer count.
        losses: Option<Losses>,
    },
    /// Deletes an unused unit file, unless it was written again after `revision`.
    DeleteFile {
        /// The hash of the unit file.
        hash: Hash,
        /// The revision of the last write that the snapshot shows.
        revision: i64,
    },
    /// Confirms that the schedule of a machine was decided for its current registration. Only then
    /// does the machine act on it.
    ConfirmSchedule {
        /// The machine.
        machine: MachineId,
        /// The generation of the machine.
        generation: i64,
    },
}

/// Why a unit leaves its machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EvictionReason {
    /// The unit was stopped, destroyed or assigned to another machine.
    NotDesired,
    /// The machine is lost.
    MachineLost,
    /// The unit's previous machine is back, and still has the unit.
    PredecessorReturned,
    /// The machine may no longer run the unit.
    Refused(Refusal),
}

impl fmt::Display for EvictionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EvictionReason::NotDesired => f.write_str("no longer desired on this machine"),
            EvictionReason::MachineLost => f.write_str("machine lost"),
            EvictionReason::PredecessorReturned => f.write_str("its previous machine is back"),
            EvictionReason::Refused(Refusal::MoveRequested) => f.write_str("move requested"),
            EvictionReason::Refused(Refusal::FailedRepeatedly(1)) => f.write_str("unit failed"),
            EvictionReason::Refused(Refusal::FailedRepeatedly(failures)) => {
                write!(f, "unit failed {failures} times in a row")
            }
            EvictionReason::Refused(refusal) if refusal.is_about_unit() => refusal.fmt(f),
            EvictionReason::Refused(refusal) => write!(f, "machine {refusal}"),
        }
    }
}

impl Change {
    /// The unit that the change concerns; none for a machine or a unit file.
    pub fn unit(&self) -> Option<&UnitName> {
        match self {
            Change::Assign { unit, .. }
            | Change::Move { unit, .. }
            | Change::Unassign { unit, .. }
            | Change::ClearTarget { unit }
            | Change::FinishDestroy { unit }
            | Change::DeleteAssignment { unit, .. }
            | Change::FinishMoveRequest { unit }
            | Change::RecordReschedule { unit, .. }
            | Change::RecordRanOn { unit, .. }
            | Change::ClearReschedule { unit } => Some(unit),
            Change::DeleteSchedule { .. }
            | Change::MarkLost { .. }
            | Change::ClearLost { .. }
            | Change::CountLosses { .. }
            | Change::DeleteFile { .. }
            | Change::ConfirmSchedule { .. } => None,
        }
    }

    /// The machine that the change orders to remove a unit.
    pub fn removing_machine(&self) -> Option<&MachineId> {
        match self {
            Change::Move {
                from: machine,
                order_removal: true,
                ..
            }
            | Change::Unassign {
                machine,
                order_removal: true,
                ..
            } => Some(machine),
            _ => None,
        }
    }

    /// The record changes that a watch delivers once the change is written.
    pub fn record_changes(&self) -> Vec<RecordChange> {
        match self {
            Change::Assign {
                unit,
                machine,
                assignment,
                global,
            } => {
                let target = RecordChange::Target(unit.clone(), Some(machine.clone()));
                let mut changes = vec![assign(unit, machine, assignment)];
                changes.extend((!global).then_some(target));
                changes
            }
            Change::Move {
                unit,
                from,
                to,
                assignment,
                order_removal,
                ..
            } => vec![
                unassign(unit, from, *order_removal),
                assign(unit, to, assignment),
                RecordChange::Target(unit.clone(), Some(to.clone())),
            ],
            Change::Unassign {
                unit,
                machine,
                clear_target,
                order_removal,
                ..
            } => {
                let target = RecordChange::Target(unit.clone(), None);
                let mut changes = vec![unassign(unit, machine, *order_removal)];
                changes.extend(clear_target.then_some(target));
                changes
            }
            Change::FinishDestroy { unit } => vec![RecordChange::Destroyed(unit.clone(), None)],
            Change::DeleteAssignment { unit, machine } => vec![unassign(unit, machine, false)],
            Change::ClearTarget { unit } => vec![RecordChange::Target(unit.clone(), None)],
            Change::DeleteSchedule { machine } => {
                vec![RecordChange::ScheduleHeader(machine.clone(), None)]
            }
            Change::FinishMoveRequest { unit } => {
                vec![RecordChange::MoveRequest(unit.clone(), None)]
            }
            Change::RecordReschedule { unit, reschedule } => {
                vec![RecordChange::Reschedule(
                    unit.clone(),
                    Some(reschedule.clone()),
                )]
            }
            Change::RecordRanOn { unit, record } => {
                vec![RecordChange::RanOn(unit.clone(), record.clone())]
            }
            Change::ClearReschedule { unit } => vec![RecordChange::Reschedule(unit.clone(), None)],
            Change::MarkLost { machine, record } => {
                vec![RecordChange::Lost(machine.clone(), Some(record.clone()))]
            }
            Change::ClearLost { machine } => vec![
                RecordChange::Lost(machine.clone(), None),
                RecordChange::Forgotten(machine.clone(), false),
            ],
            Change::CountLosses { machine, losses } => {
                vec![RecordChange::Losses(machine.clone(), *losses)]
            }
            Change::DeleteFile { hash, .. } => vec![RecordChange::File(*hash, None)],
            Change::ConfirmSchedule {
                machine,
                generation,
            } => {
                // The leader adds its epoch when it writes the record.
                let header = ScheduleHeader {
                    generation: *generation,
                    epoch: 0,
                };
                vec![RecordChange::ScheduleHeader(machine.clone(), Some(header))]
            }
        }
    }
}

fn assign(unit: &UnitName, machine: &MachineId, assignment: &Assignment) -> RecordChange {
    RecordChange::Assignment(machine.clone(), unit.clone(), Some(assignment.clone()))
}

fn unassign(unit: &UnitName, machine: &MachineId, order_removal: bool) -> RecordChange {
    if order_removal {
        RecordChange::Removal(machine.clone(), unit.clone())
    } else {
        RecordChange::Assignment(machine.clone(), unit.clone(), None)
    }
}
