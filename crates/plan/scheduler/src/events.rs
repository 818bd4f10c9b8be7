//! Derives events from a plan.

mod conditions;
mod plan;

pub use conditions::{ConditionEvents, LastReported};
pub use plan::PlanEvents;
