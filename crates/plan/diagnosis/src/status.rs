//! What follows from the status of a cluster. Commands, pages, metrics and alarms all use these rules.
//!
//! | file | question |
//! |---|---|
//! | `reports` | What is wrong with the members' disks, links and clocks? Which faults are there in all? |
//! | `votes`, `fault_tolerance`, `external_etcd` | Is the cluster writable, and how many machines may fail? |
//! | `exceptions` | Which units would not survive that? |
//! | `outage` | What is down while the cluster is not writable? |

mod exceptions;
mod external_etcd;
mod fault_tolerance;
mod outage;
mod reports;
mod votes;

pub use exceptions::{exceptions, units_that_need_their_machine};
pub use fault_tolerance::verdict;
pub use reports::{add_reports, faults};
pub use votes::{lacks_voters, outage_without, tolerated_failures};
