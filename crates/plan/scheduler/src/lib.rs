//! Decides which unit runs on which machine.
//!
//! [`plan`] compares the records of a cluster with what they should be and returns the changes to
//! write. It is a pipeline over an immutable snapshot:
//!
//! ```text
//! snapshot   the records, indexed and read-only
//! retain     which units stay where they are
//! place      finds machines for pending units
//! disrupt    moves running units: requested moves, problems, drains
//! admit      holds back evictions and restarts until the disruption budget admits them
//! diff       placements -> changes to the records
//! ```
//!
//! `feasible` decides whether a machine may run a unit, and `score` which feasible machine is best.
//! `cache` makes repeated planning cheap. The README of this crate explains the terms and the
//! invariants, with an example.
//!
//! The crate is pure: no clock, no randomness, no I/O. Everything is visited in order of unit name and
//! machine id, so one cluster has one plan, and planning its outcome again changes nothing, unless
//! a stop waits for the disruption budget.

mod admit;
mod cache;
mod diff;
mod disrupt;
mod equivalence;
mod events;
mod explain;
mod feasible;
mod forecast;
mod needs;
mod pass;
mod place;
mod placements;
mod plan;
mod planner;
mod ports;
mod queue;
mod recall;
mod recover;
mod retain;
mod score;
mod simulate;
mod snapshot;
mod supersede;
mod volumes;

use model::ChangeSet;
use model::Cluster;

pub use disrupt::{Rebalance, rebalance};
pub use events::{ConditionEvents, LastReported, PlanEvents};
pub use explain::Explainer;
pub use forecast::{Failover, FailoverOutcome};
pub use plan::{Plan, PlanContext};
pub use planner::Planner;
pub use recall::recall;
pub use recover::{Noticed, Recovery, recover};
pub use simulate::{Hypothesis, Simulator, simulate};
pub use snapshot::{Retention, retention};
pub use supersede::{Supersession, supersede};

/// What should change in a cluster. To plan repeatedly, keep a [`Planner`].
pub fn plan(cluster: &Cluster, context: &PlanContext) -> Plan {
    Planner::default().plan(cluster, &ChangeSet::All, context)
}
