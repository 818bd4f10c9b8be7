//! The steps of operations.

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::encoding::is_default;
use crate::enum_names::names;
use crate::{MachineId, Progress};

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

impl Action {
    /// Whether the machine of the step carries it out, and records its outcome.
    pub fn is_task(self) -> bool {
        matches!(
            self,
            Action::BackUp | Action::Verify | Action::Fetch | Action::Replace
        )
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

    /// The machine that a `Move` step requests; none for other steps.
    pub fn destination(&self) -> Option<&MachineId> {
        self.machine
            .as_ref()
            .filter(|_| self.action == Action::Move)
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
