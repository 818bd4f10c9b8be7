//! Operations: all work that takes time.
//!
//! A request becomes an [`Operation`]. The leader advances it, machines carry out its steps, and
//! clients print it.
//!
//! Deployments, rollouts and reboots keep their progress in records of their own, because earlier
//! releases read only those. Their operation has the same `id` as that record, and gets a copy of
//! the steps when it ends.

mod step;
mod write;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::encoding::{is_default, millis, seconds};
use crate::enum_names::names;
use crate::{MachineId, Phase, Progress, UnknownFields};

pub use step::{Action, Step};
pub use write::{Edit, OperationWrite, RecordWrite, Write};

/// The subject of a rebalance. A change of the number of instances has its template as the subject.
pub const REBALANCE: &str = "rebalance";

/// How many steps of an operation keep their reason. The size of a record is limited.
const MAX_REASONS: usize = 100;

/// The record `operation/<number>`. Stored records of 1.3.0, which are a `scale` or a `rebalance`,
/// have the key `operation/<subject>`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Operation {
    /// Counts the operations of the cluster, from 1. It is 0 if the key has the subject.
    #[serde(skip)]
    pub number: u64,
    /// What was requested.
    pub kind: Kind,
    /// The set, service, unit or machine ID that the request names.
    pub subject: String,
    /// When it was requested, in seconds since the Unix epoch.
    pub time: u64,
    /// Tells the operation from all others.
    pub id: String,
    /// The user who has requested it.
    pub author: String,
    /// Whether it runs, or its outcome.
    pub state: Phase,
    /// When it was requested, began its latest step, or ended; since the Unix epoch.
    #[serde(with = "millis")]
    pub since: Duration,
    /// How long a unit may be without a machine before its step ends as pending. It can only extend
    /// the few seconds that the leader always waits.
    #[serde(with = "seconds", skip_serializing_if = "is_default")]
    pub pending_timeout: Duration,
    /// The latest deployment of the template's set at the time of the request; 0 if there was none.
    /// After a later deployment, `scale` removes no instances.
    #[serde(skip_serializing_if = "is_default")]
    pub deployment: u64,
    /// The user who has asked the leader to cancel it.
    #[serde(skip_serializing_if = "is_default")]
    pub cancelled_by: Option<String>,
    /// Why it was cancelled.
    #[serde(skip_serializing_if = "is_default")]
    pub cancellation: String,
    /// The request in JSON, if its machine can take it up again after a restart.
    #[serde(skip_serializing_if = "is_default")]
    pub request: String,
    /// A step begins when the earlier ones have succeeded. All starts begin with the request.
    pub steps: Vec<Step>,
    /// The revision of the record's last write.
    #[serde(skip)]
    pub revision: i64,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// What was requested. It chooses the steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Kind {
    /// `apply`, or the `undo` of a set.
    Deploy,
    /// A new version for running units, outside of a deployment.
    Update,
    /// `restart`, one unit after the other.
    Restart,
    /// `reload`, one unit after the other.
    Reload,
    /// `scale`.
    #[default]
    Scale,
    /// `rebalance --apply`.
    Rebalance,
    /// `move`.
    Move,
    /// `drain`.
    Drain,
    /// `reboot`.
    Reboot,
    /// `volume backup`.
    Backup,
    /// `volume verify`.
    Verify,
    /// `volume restore`.
    Restore,
    /// `volume adopt`.
    Adopt,
}

names! { Kind:
    Deploy "deploy",
    Update "update",
    Restart "restart",
    Reload "reload",
    Scale "scale",
    Rebalance "rebalance",
    Move "move",
    Drain "drain",
    Reboot "reboot",
    Backup "backup",
    Verify "verify",
    Restore "restore",
    Adopt "adopt",
}

impl Kind {
    /// Whether the latest operation of this kind can be found by its subject, such as
    /// `web@.service`, in place of a number. The API allows that.
    pub fn is_named_by_subject(self) -> bool {
        matches!(self, Kind::Scale | Kind::Rebalance)
    }
}

impl Operation {
    /// A new operation without a number. It has succeeded if nothing is left to do.
    pub fn new(kind: Kind, subject: &str, author: &str, steps: Vec<Step>, now: Duration) -> Self {
        let is_done = steps.iter().all(|step| step.progress == Progress::Done);
        Operation {
            kind,
            subject: subject.to_owned(),
            time: now.as_secs(),
            id: format!("{:032x}", now.as_nanos()),
            author: author.to_owned(),
            state: if is_done {
                Phase::Succeeded
            } else {
                Phase::Running
            },
            since: now,
            steps,
            ..Operation::default()
        }
    }

    /// The last part of the record's key.
    pub fn key(&self) -> String {
        match self.number {
            0 => self.subject.clone(),
            number => number.to_string(),
        }
    }

    /// Completes a record from its key: `17` is the operation's number. Any other key, such as
    /// `rebalance` or `web@.service`, is the subject and implies the kind.
    #[must_use]
    pub fn with_key(mut self, key: &str) -> Self {
        match key.parse() {
            Ok(number) => self.number = number,
            Err(_) if key == REBALANCE => (self.kind, self.subject) = (Kind::Rebalance, key.into()),
            Err(_) => (self.kind, self.subject) = (Kind::Scale, key.into()),
        }
        self
    }

    /// The first step that is not done, if the operation waits for this machine to carry it out.
    pub fn step_of(&mut self, machine: &MachineId) -> Option<&mut Step> {
        let is_running = self.is_running();
        let step = self
            .steps
            .iter_mut()
            .find(|step| step.progress != Progress::Done)?;
        let is_own = step.action.is_task() && step.machine.as_ref() == Some(machine);
        (is_running && is_own && step.progress.is_open()).then_some(step)
    }

    /// The step that replaces the data of a unit, once it has begun. It cannot be taken back.
    pub fn begun_replacement(&self) -> Option<&Step> {
        let mut steps = self.steps.iter().take_while(|step| step.action.is_task());
        steps.find(|step| step.action == Action::Replace && step.progress != Progress::Waiting)
    }

    /// Says who has asked to cancel the operation.
    pub fn cancel_request(&self) -> Option<String> {
        Some(match self.cancelled_by.as_deref()? {
            "" => "a client has asked for it".to_owned(),
            user => format!("{user} has asked for it"),
        })
    }

    /// Whether the leader carries it out.
    pub fn is_running(&self) -> bool {
        self.state == Phase::Running
    }

    /// Ends the operation. A step that has begun is not taken back.
    pub fn cancel(&mut self, reason: String, now: Duration) {
        (self.state, self.cancellation, self.since) = (Phase::Cancelled, reason, now);
    }

    /// Drops the reasons that the record has no room for.
    pub fn limit_reasons(&mut self) {
        let explained = self.steps.iter_mut().filter(|step| !step.reason.is_empty());
        explained
            .skip(MAX_REASONS)
            .for_each(|step| step.reason.clear());
    }
}
