//! The engine: elects a leader, which keeps the schedule of the cluster up to date.
//!
//! Every machine that may lead calls [`run`]. The steps are in the order in which to read them:
//!
//! - `campaign`: stands for election, and waits while another machine leads
//! - `leader`: the loop of the leader, which watches the records, makes a plan and commits it
//! - `epoch`: begins a new epoch after records were lost or rolled back
//!
//! The decisions are made by the crate `scheduler`; the engine decides when to ask for them.

mod burst;
mod campaign;
mod change_log;
mod check_lists;
mod clock;
mod condition_recorder;
mod end_reason;
mod epoch;
mod event_trimmer;
mod leader;
mod pace;
mod status;

use std::sync::Arc;
use std::time::Duration;

pub use campaign::run;
pub use status::{ReconcileFailures, RolloutCounts, Status, TaskCounts};

/// The options of the engine.
#[derive(Clone)]
pub struct Options {
    /// How often the leader plans if no record changes. Planning without changes is cheap.
    pub reconcile_interval: Duration,
    /// The mass-failure protection: when more than this percentage of the machines, and at least
    /// two, are lost at once, their units stay assigned to them. 100 disables it.
    pub brake_percent: u32,
    /// Whether the machines carry out checks and have connections. Simulated machines do neither.
    pub has_real_machines: bool,
    /// Tells whether the store stays writable while any one machine reboots.
    pub can_lose_machine: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            reconcile_interval: Duration::from_secs(2),
            brake_percent: 50,
            has_real_machines: false,
            can_lose_machine: Arc::new(|| true),
        }
    }
}
