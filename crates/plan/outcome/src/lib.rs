//! What has become of a request for units, judged from the statuses that the API reports.
//!
//! The leader judges deployments, rollouts and operations. A request such as `start`, `stop` or `move`
//! only changes a record, and has no outcome in the cluster: its client decides with these rules.
//!
//! | file | content |
//! |---|---|
//! | `goal` | what a request wants a unit to become |
//! | `phase`, `global`, `order`, `state` | how far a unit is, judged from one status |
//! | `tracked_unit` | one unit from the request to the outcome |
//! | `moves` | what has become of a unit that `move` or `drain` sends away |
//! | `rollout` | what each change of a rollout means for the units of a request |
//! | `reason` | successes and reasons as types, and their words |
//!
//! A watch delivers the latest status, and leaves out those that did not last. An outcome therefore
//! follows from the status before the request and the latest one.
//!
//! The crate has no clock and no I/O. Times are arguments, and count from any fixed moment.

mod global;
mod goal;
mod moves;
mod order;
mod phase;
mod reason;
mod rollout;
mod state;
mod tracked_unit;

pub use goal::Goal;
pub use moves::{MoveOutcome, goal_after_move, move_outcome};
pub use phase::on_previous_machine;
pub use reason::{Machine, Naming, Reason, Success, machine_count};
pub use rollout::{FollowedRollout, RolloutEvent};
pub use tracked_unit::{FailureCause, TrackedUnit};
