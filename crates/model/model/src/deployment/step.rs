//! What the leader writes to carry out a deployment.

use std::sync::Arc;

use unitfile::UnitName;

use super::{DeployedCredential, SetRecord};
use crate::{Event, MachineId, Rollout, UnitRecord};

/// One step of a deployment. Its parts are written in the order of the fields, in as many
/// transactions as they need. The next plan repeats what was not written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeploymentStep {
    /// The name of the set.
    pub set: Arc<str>,
    /// The revision of the set's record that the step is based on.
    pub revision: i64,
    /// Credentials to set or to delete.
    pub credentials: Vec<DeployedCredential>,
    /// The record of the set after the step; none if it stays as it is.
    pub record: Option<SetRecord>,
    /// What to report.
    pub events: Vec<Event>,
    /// Changes of units.
    pub writes: Vec<Write>,
}

/// A change of a unit. It is omitted if another client has changed the record since the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Creates, changes or destroys a unit.
    Unit {
        /// The unit.
        name: UnitName,
        /// Its present record; none if it is new.
        from: Option<UnitRecord>,
        /// Its next record; none to destroy it.
        to: Option<UnitRecord>,
        /// The machine on which a new unit starts, if that is suitable.
        machine: Option<MachineId>,
    },
    /// Requests or withdraws a rollout.
    Rollout {
        /// The service.
        service: UnitName,
        /// The revision of its present rollout; 0 if it has none.
        revision: i64,
        /// The rollout.
        rollout: Rollout,
    },
}

/// What the leader writes when the rollout of `fleetctl credential set` fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialWithdrawal {
    /// The values that are no longer the latest ones.
    pub values: Vec<WithdrawnValue>,
    /// The writes that roll back the units which got these values without a rollout.
    pub writes: Vec<Write>,
}

/// A value of a credential with which a unit has failed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WithdrawnValue {
    /// The name of the credential.
    pub name: String,
    /// The version of the value.
    pub version: String,
    /// The version that the unit returns to.
    pub previous: String,
}
