//! Carries out all work that takes time, on the leader. Start reading at [`Planner`].
//!
//! | module | decides | scenarios |
//! |---|---|---|
//! | `operation` | when an operation begins its next step, ends, and is deleted | `tests/scenarios/operations` |
//! | `deployment` | which services of a set change next, and which roll back | `tests/scenarios/deployments` |
//! | `rollout` | which running unit gets its new version next | `tests/scenarios/rollouts` |
//! | `maintenance` | the next step of a reboot, and which units return to a machine | `tests/scenarios/maintenance` |
//!
//! All of them judge units with `observe`, and stop them only when the crate `disruption-budget` agrees. `lockout`
//! finds the clients that a new password of their server has locked out.
//!
//! The crate is pure: no clock, no randomness, no I/O. `UPDATE=1 cargo test -p operations` rewrites the
//! output of the scenarios.

mod deployment;
mod lockout;
mod maintenance;
mod observe;
mod operation;
mod planner;
mod rollout;

pub use deployment::{DeploymentPlan, DeploymentPlanner, cancel_deployment, withdrawn_credentials};
pub use maintenance::MaintenancePlanner;
pub use operation::{check_cancellable, present_steps};
pub use planner::{Plan, Planner, Stage};
pub use rollout::{RolloutPlan, RolloutPlanner, may_change};
