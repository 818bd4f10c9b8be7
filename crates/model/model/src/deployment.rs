//! Deployments: one change of a whole set, which the cluster carries out.
//!
//! The API compares a [`Request`] with the cluster ([`plan`]), and records the result as the set's
//! next [`Deployment`]. The leader takes it to its end (`scheduler/src/deployment.rs`).
//!
//! | file | content |
//! |---|---|
//! | `set` | the record of a set: its latest deployments, and how far they are |
//! | `content` | what a deployment consists of, and the records that hold it |
//! | `request` | what a client asks for, including the return to an earlier deployment |
//! | `plan`, `compare` | what a request changes in the cluster |
//! | `order`, `graph` | which services change in which order, and which are withdrawn together |
//! | `predecessors` | which pruned services must stop before a renamed one starts |
//! | `progress` | how far each unit of a deployment is |
//! | `step` | what the leader writes |

mod compare;
mod content;
mod graph;
mod names;
mod order;
mod plan;
mod predecessors;
mod progress;
mod request;
mod set;
mod step;

pub use compare::is_down;
pub use content::{
    Action, Before, Content, CredentialAction, DeployedCredential, DeployedUnit, Group, PartId,
    Parts,
};
pub use names::UnknownName;
pub use order::{Circle, circles};
pub use plan::{Effect, Plan, PlanError, plan};
pub use progress::Progress;
pub use request::{DesiredUnit, Origin, Request, UndoError};
pub use set::{Deployment, Failure, GroupState, MAX_FAILURES, Phase, Refused, SetRecord};
pub use step::{CredentialWithdrawal, DeploymentStep, WithdrawnValue, Write};
