//! What the leader writes to advance operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use unitfile::{UnitFile, UnitName};

use super::Operation;
use crate::deployment::{CredentialWithdrawal, DeploymentStep};
use crate::maintenance::{Displaced, Reboot};
use crate::rollout::RolloutStep;
use crate::{Cordon, Event, MachineId};

/// A write of the leader. It has no effect if a client has changed a record on which it is based.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// One transaction.
    Edit(Box<Edit>),
    /// The next step of a deployment.
    Deployment(Box<DeploymentStep>),
    /// The next step of a rollout, after the credentials that it withdraws.
    Rollout(Box<RolloutStep>, Option<CredentialWithdrawal>),
    /// Deletes the content of a deployment that was never recorded.
    Discard(Arc<str>),
}

/// The changes of one transaction. `None` in a map deletes a record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Edit {
    /// The operation that makes the changes.
    pub operation: Option<OperationWrite>,
    /// The progress of the reboot, with the revision on which it is based.
    pub reboot: Option<Reboot>,
    /// The units of machines that went down.
    pub displaced: BTreeMap<MachineId, Option<Displaced>>,
    /// Cordons and drains.
    pub cordons: BTreeMap<MachineId, Option<Cordon>>,
    /// Requests to move units.
    pub moves: BTreeMap<UnitName, Option<MachineId>>,
    /// Units to launch with these files, or to destroy.
    pub units: BTreeMap<UnitName, Option<UnitFile>>,
    /// What has happened.
    pub events: Vec<Event>,
}

/// The part of an [`Edit`] about the record of its operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationWrite {
    /// See [`Operation::key`].
    pub key: String,
    /// The revision of the record on which the write is based.
    pub revision: i64,
    /// What becomes of the record.
    pub record: RecordWrite,
}

/// What becomes of the record of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordWrite {
    /// It stays as it is.
    Keep,
    /// It gets this value.
    Put(Box<Operation>),
    /// It is deleted.
    Delete,
}

impl Edit {
    /// Makes the edit depend on the operation `stored` being unchanged. `record` says what the same
    /// transaction does with the operation's record.
    #[must_use]
    pub fn of(self, stored: &Operation, record: RecordWrite) -> Self {
        let (key, revision) = (stored.key(), stored.revision);
        Edit {
            operation: Some(OperationWrite {
                key,
                revision,
                record,
            }),
            ..self
        }
    }

    /// The same changes, together with the next value of an operation.
    #[must_use]
    pub fn putting(self, operation: &Operation) -> Self {
        self.of(operation, RecordWrite::Put(Box::new(operation.clone())))
    }
}

impl From<Edit> for Write {
    fn from(edit: Edit) -> Self {
        Write::Edit(Box::new(edit))
    }
}
