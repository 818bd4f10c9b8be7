//! The steps of operations.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::MachineId;
use crate::deployment::UnknownName;
use crate::deployment::names::names;
use crate::encoding::is_default;

/// What an operation does with one unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The unit.
    pub unit: UnitName,
    /// What happens to it.
    pub action: Action,
    /// How far that is.
    pub progress: Progress,
    /// The machine to which it moves, that carries the step out, or on which it has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub machine: Option<MachineId>,
    /// What the machine, the scheduler or the API has said about the outcome.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: String,
}

/// What happens to a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// It is created and launched.
    Add,
    /// It exists, and is launched.
    Start,
    /// It moves to another machine.
    Move,
    /// It is destroyed.
    Remove,
    /// It gets another version.
    Update,
    /// It is restarted.
    Restart,
    /// It is reloaded.
    Reload,
    /// It leaves a drained machine for any other.
    Evict,
    /// Its machine reboots. The unit is the job that does this.
    Reboot,
    /// Its volumes are backed up.
    BackUp,
    /// A backup of it is checked.
    Verify,
    /// A backup is fetched while it runs.
    Fetch,
    /// It stops, and gets other data.
    Replace,
    /// It must become ready, and stay so for `UpdateSettleSec=`.
    AwaitReady,
}

/// How far a step is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// It has not had its turn. After the end of the operation, it never will.
    Waiting,
    /// It has begun.
    InProgress,
    /// It has succeeded.
    Done,
    /// The new machine does not meet a condition of the unit. That is no failure.
    Skipped,
    /// The API has refused the unit, or the scheduler the move.
    Refused,
    /// No machine can run the unit. It starts as soon as one can.
    Pending,
    /// The unit has failed on its machine.
    Failed,
    /// Another client has stopped or destroyed the unit.
    Superseded,
    /// The unit has its previous version again.
    RolledBack,
}

names! { Action:
    Add "add",
    Start "start",
    Move "move",
    Remove "remove",
    Update "update",
    Restart "restart",
    Reload "reload",
    Evict "evict",
    Reboot "reboot",
    BackUp "back-up",
    Verify "verify",
    Fetch "fetch",
    Replace "replace",
    AwaitReady "await-ready",
}

names! { Progress:
    Waiting "waiting",
    InProgress "in-progress",
    Done "done",
    Skipped "skipped",
    Refused "refused",
    Pending "pending",
    Failed "failed",
    Superseded "superseded",
    RolledBack "rolled-back",
}

impl Action {
    /// Whether the machine of the step carries it out, and records its outcome.
    pub fn is_task(self) -> bool {
        matches!(
            self,
            Action::BackUp | Action::Verify | Action::Fetch | Action::Replace
        )
    }
}

impl Progress {
    /// Whether the step has no outcome yet.
    pub fn is_open(self) -> bool {
        matches!(self, Progress::Waiting | Progress::InProgress)
    }

    /// Whether the later steps are given up.
    pub fn is_failure(self) -> bool {
        use Progress::{Failed, Pending, Refused, Superseded};
        matches!(self, Refused | Pending | Failed | Superseded)
    }
}

impl Step {
    /// A step that has not had its turn.
    pub fn new(unit: UnitName, action: Action) -> Self {
        Step {
            unit,
            action,
            progress: Progress::Waiting,
            machine: None,
            reason: String::new(),
        }
    }

    /// The same step with a machine.
    #[must_use]
    pub fn on(self, machine: Option<&MachineId>) -> Self {
        Step {
            machine: machine.cloned(),
            ..self
        }
    }

    /// The same step with another progress.
    #[must_use]
    pub fn with(self, progress: Progress, reason: impl Into<String>) -> Self {
        Step {
            progress,
            reason: reason.into(),
            ..self
        }
    }

    /// The words that follow "waiting for" while the step is in progress.
    pub fn awaited(&self) -> String {
        let (unit, machine) = (
            &self.unit,
            self.machine.as_ref().map_or("", MachineId::short),
        );
        match self.action {
            Action::Move | Action::Evict => format!("{unit} to move"),
            Action::Remove => format!("{unit} to stop"),
            Action::Reboot => format!("machine {machine} to reboot"),
            Action::BackUp => format!("the backup of {unit}"),
            Action::Verify => format!("the check of a backup of {unit}"),
            Action::Fetch => format!("machine {machine} to fetch the backup"),
            Action::Replace => format!("the data of {unit} to be replaced"),
            _ => format!("{unit} to be ready"),
        }
    }
}
