//! Deployments: one change of a whole set, which the cluster carries out.
//!
//! These are the records. The crate `deployment-plan` turns a request into the set's next
//! [`Deployment`], and the crate `operations` carries it out.
//!
//! | file | content |
//! |---|---|
//! | `set` | the record of a set: its latest deployments, and how far they are |
//! | `content` | what a deployment consists of, and the records that hold it |
//! | `data` | the backups and restores before its services change |
//! | `progress` | how far each unit of a deployment is |
//! | `step` | what the leader writes |

mod content;
mod data;
mod names;
mod progress;
mod set;
mod step;

pub use content::{
    Action, Before, Content, CredentialAction, DeployedCredential, DeployedUnit, Group, PartId,
    Parts,
};
pub use data::{BackupPolicy, DataStep, DataTask, StepOutcome, UnitBackup};
pub use set::{Deployment, Failure, GroupState, MAX_FAILURES, Refused, SetRecord, VariableNames};
pub use step::{CredentialWithdrawal, DeploymentStep, WithdrawnValue, Write};
