//! Operations that the leader carries out unit by unit: `fleetctl scale` and `fleetctl rebalance`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::deployment::UnknownName;
use crate::deployment::names::names;
use crate::encoding::{is_default, millis, seconds};
use crate::event::Event;
use crate::{Cluster, MachineId, UnknownFields};

/// The subject of a rebalance. A change of the number of instances has its template as the subject.
pub const REBALANCE: &str = "rebalance";

/// How many steps of an operation keep their reason. The size of a record is limited.
const MAX_REASONS: usize = 100;

/// The record `operation/<subject>`: the latest operation on a subject, with its progress and outcome.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Operation {
    /// Tells the operation from all others.
    pub id: String,
    /// The user who has requested it.
    pub author: String,
    /// Whether it runs, or its outcome.
    pub state: State,
    /// When it was requested, began its latest move, or ended; since the Unix epoch.
    #[serde(with = "millis")]
    pub since: Duration,
    /// How long a unit may wait for a machine, if that is longer than in a deployment.
    #[serde(with = "seconds", skip_serializing_if = "is_default")]
    pub pending_timeout: Duration,
    /// The latest deployment of the template's set at the time of the request; 0 if there was none.
    #[serde(skip_serializing_if = "is_default")]
    pub deployment: u64,
    /// Why it was cancelled.
    #[serde(skip_serializing_if = "is_default")]
    pub cancellation: String,
    /// A step begins when the earlier ones have succeeded. All starts begin with the request.
    pub steps: Vec<Step>,
    /// The revision of the record's last write.
    #[serde(skip)]
    pub revision: i64,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// What an operation does with one unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The unit.
    pub unit: UnitName,
    /// What happens to it.
    pub action: Action,
    /// How far that is.
    pub progress: Progress,
    /// The machine to which it moves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub machine: Option<MachineId>,
    /// What the machine, the scheduler or the API has said about an outcome other than `Done`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: String,
}

/// Whether an operation runs, or its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum State {
    /// The leader carries it out.
    #[default]
    Running,
    /// All steps have succeeded.
    Succeeded,
    /// A step has failed.
    Failed,
    /// It was ended before its last step.
    Cancelled,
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
}

names! { State:
    Running "running",
    Succeeded "succeeded",
    Failed "failed",
    Cancelled "cancelled",
}

names! { Action:
    Add "add",
    Start "start",
    Move "move",
    Remove "remove",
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
}

impl Progress {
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
}

impl Operation {
    /// Whether the leader carries it out.
    pub fn is_running(&self) -> bool {
        self.state == State::Running
    }

    /// Ends the operation. A step that has begun is not taken back.
    pub fn cancel(&mut self, reason: String, now: Duration) {
        (self.state, self.cancellation, self.since) = (State::Cancelled, reason, now);
    }

    /// Drops the reasons that the record has no room for.
    pub fn limit_reasons(&mut self) {
        let explained = self.steps.iter_mut().filter(|it| !it.reason.is_empty());
        explained.skip(MAX_REASONS).for_each(|it| it.reason.clear());
    }
}

impl Cluster {
    /// The number of the latest deployment of a unit's set; 0 if there is none.
    pub fn latest_deployment_of(&self, unit: &str) -> u64 {
        let set = self.units.get(unit).and_then(|unit| unit.set.as_ref());
        let latest = set.and_then(|set| self.sets.get(set)?.latest());
        latest.map_or(0, |deployment| deployment.number)
    }
}

/// What the leader writes for an operation in one transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OperationWrite {
    /// The subject of the operation.
    pub subject: String,
    /// The revision of the record on which the write is based.
    pub revision: i64,
    /// What becomes of the record.
    pub record: RecordWrite,
    /// A request to move a unit.
    pub move_request: Option<(UnitName, MachineId)>,
    /// Units to destroy.
    pub removals: Vec<UnitName>,
    /// What has happened.
    pub events: Vec<Event>,
}

/// What becomes of the record of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum RecordWrite {
    /// It stays as it is.
    #[default]
    Keep,
    /// It gets this value.
    Put(Operation),
    /// It is deleted.
    Delete,
}
