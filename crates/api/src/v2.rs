//! Handlers of `/fleet/v2`, which fleet 1.0 does not have. `fleet::v2` describes the API.

pub(super) mod check;
pub(super) mod cluster;
pub(super) mod cordons;
pub(super) mod credentials;
pub(super) mod duplicates;
pub(super) mod endpoints;
pub(super) mod events;
pub(super) mod fencing;
pub(super) mod journal;
pub(super) mod lost_machines;
pub(super) mod machines;
pub(super) mod orders;
pub(super) mod orphans;
pub(super) mod rebalance;
pub(super) mod revision;
pub(super) mod rollouts;
pub(super) mod runs;
pub(super) mod simulate;
mod stream;
mod target_groups;
pub(super) mod unit_report;
mod unit_status;
pub(super) mod units;
pub(super) mod usage;
pub(super) mod versions;
pub(super) mod watch;
pub(super) mod why;
