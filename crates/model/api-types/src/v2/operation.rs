//! Operations: all work that takes time.

use std::ops::Not;

use model::operation::{self, Action, Kind, Step};
use model::{Phase, Progress};
use serde::{Deserialize, Serialize};

use super::{Extensible, Rebalance, is_zero};

/// Sets the number of instances of a template.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScaleRequest {
    /// The instances 1 to this number are started, and those with higher numbers removed.
    pub count: u32,
    /// Whether instances are removed without waiting for the started ones.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub no_wait: bool,
    /// How many seconds an instance may wait for a machine before its step ends as pending. Values
    /// below 5 count as 5.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub pending_seconds: u64,
}

/// The response to a [`ScaleRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Scaled {
    /// The recorded operation. It has no steps if no instance needs to be started or removed.
    pub operation: Operation,
    /// Whether the instances are global.
    #[serde(skip_serializing_if = "Not::not")]
    pub global: bool,
    /// The template's `Instances=`. The next deployment returns to this number of instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<u32>,
}

/// The response to the request to rebalance the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Rebalancing {
    /// The moves that remain to be made.
    pub plan: Rebalance,
    /// The operation that makes them.
    pub operation: Operation,
    /// Whether the operation was in progress already.
    #[serde(skip_serializing_if = "Not::not")]
    pub joined: bool,
}

/// A request that the cluster carries out in steps, such as scaling a template or restoring a
/// backup.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Operation {
    /// The sequence number of the operation in the cluster; 0 if fleetd 1.3.0 has stored it.
    pub number: u64,
    /// What was requested.
    pub kind: Extensible<Kind>,
    /// When it was requested, in seconds since the Unix epoch.
    pub time: u64,
    /// The set, service, unit or machine ID that the request names, or `rebalance`.
    pub subject: String,
    /// An ID that distinguishes the operation from others with the same `subject`.
    pub id: String,
    /// Who requested it.
    pub author: String,
    /// Whether it runs, or its outcome.
    pub state: Extensible<Phase>,
    /// Why it was cancelled.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cancellation: String,
    /// Its steps, in their order.
    pub steps: Vec<OperationStep>,
    /// What it waits for while it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<OperationWait>,
}

/// What an operation waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OperationWait {
    /// What ends the wait.
    pub kind: WaitKind,
    /// A description for people, which completes the phrase "waiting for ...".
    pub awaited: String,
}

/// What ends the wait of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum WaitKind {
    /// A machine becomes the leader.
    Leader,
    /// Another instance becomes ready, so that a unit may stop.
    Gate,
    /// An operator promotes the canaries.
    Promotion,
    /// A step ends.
    #[serde(other)]
    Step,
}

/// What an operation does with one unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OperationStep {
    /// The name of the unit.
    pub unit: String,
    /// What happens to it.
    pub action: Extensible<Action>,
    /// How far that is.
    pub progress: Extensible<Progress>,
    /// The machine that the step concerns: the unit moves to it or leaves it, or the step runs or
    /// has failed there.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// The details of the outcome; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

impl From<&operation::Operation> for Operation {
    fn from(operation: &operation::Operation) -> Self {
        Operation::new(operation, &operation.steps, None)
    }
}

impl Operation {
    /// Creates the object of a record, with its present steps.
    pub fn new(
        operation: &operation::Operation,
        steps: &[Step],
        wait: Option<OperationWait>,
    ) -> Self {
        let step = |step: &Step| OperationStep {
            unit: step.unit.to_string(),
            action: step.action.into(),
            progress: step.progress.into(),
            machine_id: step.machine.iter().map(ToString::to_string).collect(),
            reason: step.reason.clone(),
        };
        Operation {
            number: operation.number,
            kind: operation.kind.into(),
            time: operation.time,
            wait,
            subject: operation.subject.clone(),
            id: operation.id.clone(),
            author: operation.author.clone(),
            state: operation.state.into(),
            cancellation: operation.cancellation.clone(),
            steps: steps.iter().map(step).collect(),
        }
    }

    /// Its name in the API: the number, or else the subject.
    pub fn name(&self) -> String {
        match self.number {
            0 => self.subject.clone(),
            number => number.to_string(),
        }
    }

    /// How many steps are done, such as `2/5`.
    pub fn progress(&self) -> String {
        let done = self.steps.iter().filter(|it| it.progress == Progress::Done);
        format!("{}/{}", done.count(), self.steps.len())
    }

    /// What it waits for, or why it has not succeeded; may be empty.
    pub fn detail(&self) -> String {
        let explained = self.steps.iter().filter(|it| !it.reason.is_empty());
        match (
            &self.wait,
            explained.min_by_key(|it| it.progress == Progress::Done),
        ) {
            (Some(wait), _) => format!("waiting for {}", wait.awaited),
            (_, Some(step)) if self.state == Phase::Failed => {
                format!("{}: {}", step.unit, step.reason)
            }
            _ => self.cancellation.clone(),
        }
    }

    /// Whether all its steps have succeeded.
    pub fn has_succeeded(&self) -> bool {
        self.state == Phase::Succeeded
    }

    /// Whether the operation has its outcome.
    pub fn has_ended(&self) -> bool {
        self.state != Phase::Running
    }
}

/// What a planned stop waits for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct StopWait {
    /// What is to stop the unit: `update`, `restart`, `rollback`, `rename`, `move`, `eviction`,
    /// `drain` or `reboot`.
    pub cause: String,
    /// `instance-starting`, `instance-down`, `too-few-ready` or `job-running`.
    pub kind: String,
    /// A description for people, which completes the phrase "waiting for ...".
    pub awaited: String,
    /// For how many seconds such a wait may last.
    pub limit_seconds: u64,
}
