//! The lines of the scenarios of each planner.

pub(crate) mod deployments;
pub(crate) mod maintenance;
pub(crate) mod operations;
pub(crate) mod rollouts;
