//! Plans a deployment: what a request changes in the cluster, and in which order.
//!
//! The API compares a [`Request`] with the cluster ([`plan`]), and records the result as the set's
//! next deployment. The crate `operations` carries it out on the leader.
//!
//! | file | content |
//! |---|---|
//! | `request` | what a client asks for, including the return to an earlier deployment |
//! | `plan`, `compare`, `error` | what a request changes in the cluster, or why it is refused |
//! | `unfinished` | what a request takes over from the deployment that it replaces |
//! | `data` | which backups a deployment makes first, or returns to |
//! | `jobs` | which version of a job is due, such as a migration |
//! | `order` | which services change in which order, and which are rolled back together |
//! | `predecessors` | which pruned services must stop before a renamed one starts |
//!
//! The crate has no clock, no randomness and no I/O.

mod compare;
mod data;
mod error;
mod jobs;
mod order;
mod plan;
mod predecessors;
mod request;
mod unfinished;

pub use compare::is_down;
pub use error::PlanError;
pub use jobs::{WithdrawnJob, withdrawn_job};
pub use order::{Circle, circles};
pub use plan::{Effect, Plan, plan};
pub use request::{DesiredUnit, Origin, Request, UndoError};
