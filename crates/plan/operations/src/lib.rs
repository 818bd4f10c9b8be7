//! Carries out the operations that take several steps, on the leader.
//!
//! | module | decides | scenarios |
//! |---|---|---|
//! | `deployment` | which services of a set change next, and which roll back | `tests/scenarios/deployments` |
//! | `rollout` | which running unit gets its new version next | `tests/scenarios/rollouts` |
//! | `maintenance` | the next step of a reboot, and which units return to a machine | `tests/scenarios/maintenance` |
//! | `operation` | the next step of `scale` and `rebalance`, and the deadline of a drain | `tests/scenarios/operations` |
//!
//! All of them judge units with `observe`, and stop them only when the crate `gate` agrees. `urgency`
//! finds the clients that a new password of their server has locked out.
//!
//! Each planner takes the records and returns the next step to write. The crate is pure: no clock,
//! no randomness, no I/O. `UPDATE=1 cargo test -p operations` rewrites the output of the scenarios.

mod deployment;
mod maintenance;
mod observe;
mod operation;
mod rollout;
mod urgency;

pub use deployment::{DeploymentPlan, DeploymentPlanner, cancel_deployment, withdrawn_credentials};
pub use maintenance::MaintenancePlanner;
pub use operation::{OperationPlan, OperationPlanner};
pub use rollout::{RolloutPlan, RolloutPlanner, may_change};
