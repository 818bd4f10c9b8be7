//! Operations that the leader carries out unit by unit.

use std::ops::Not;

use model::operation::{self, Action, Progress, State};
use serde::{Deserialize, Serialize};

use super::{Extensible, Rebalance, is_zero};

/// Sets the number of instances of a template.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScaleRequest {
    /// The instances 1 to this number are started, and those with higher numbers removed.
    pub count: u32,
    /// Whether instances are removed without waiting for the started ones.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub no_wait: bool,
    /// How long an instance may wait for a machine; at least 5 seconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub pending_seconds: u64,
}

/// The response to a [`ScaleRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Scaled {
    /// The recorded operation. It has no steps if the template has the number already.
    pub operation: Operation,
    /// Whether the instances are global.
    #[serde(skip_serializing_if = "Not::not")]
    pub global: bool,
    /// `Instances=` of the template, to which the next deployment returns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<u32>,
}

/// The response to the request to rebalance the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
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

/// The latest operation on a subject.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Operation {
    /// `rebalance`, or the template that is scaled.
    pub subject: String,
    /// Tells the operation from others on the same subject.
    pub id: String,
    /// Who requested it.
    pub author: String,
    /// Whether it runs, or its outcome.
    pub state: Extensible<State>,
    /// Why it was cancelled.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cancellation: String,
    /// Its steps, in their order.
    pub steps: Vec<OperationStep>,
}

/// What an operation does with one unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationStep {
    /// The name of the unit.
    pub unit: String,
    /// What happens to it.
    pub action: Extensible<Action>,
    /// How far that is.
    pub progress: Extensible<Progress>,
    /// The machine to which it moves.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// The details of an outcome other than `done`; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

impl Operation {
    /// Creates the object of a record.
    pub fn new(subject: &str, operation: &operation::Operation) -> Self {
        let step = |step: &operation::Step| OperationStep {
            unit: step.unit.to_string(),
            action: step.action.into(),
            progress: step.progress.into(),
            machine_id: step.machine.iter().map(ToString::to_string).collect(),
            reason: step.reason.clone(),
        };
        Operation {
            subject: subject.to_owned(),
            id: operation.id.clone(),
            author: operation.author.clone(),
            state: operation.state.into(),
            cancellation: operation.cancellation.clone(),
            steps: operation.steps.iter().map(step).collect(),
        }
    }

    /// Whether the operation has its outcome.
    pub fn has_ended(&self) -> bool {
        self.state != State::Running
    }
}
