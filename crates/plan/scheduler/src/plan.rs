//! The input and the result of planning besides the cluster's records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{Change, MachineId};
use unitfile::UnitName;

/// What a plan depends on besides the records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanContext {
    /// The time since the Unix epoch by the planner's clock.
    pub now: Duration,
    /// When more than this percentage of the machines, and at least two, are lost together, their
    /// units stay assigned to them. 100 disables the protection.
    pub brake_percent: u32,
    /// Members that have not renewed their lease lately. They get no units and count as lost for the
    /// mass-failure protection: when a network fails, leases do not expire all at once.
    pub unresponsive: BTreeSet<MachineId>,
}

impl Default for PlanContext {
    fn default() -> Self {
        PlanContext {
            now: Duration::ZERO,
            brake_percent: 50,
            unresponsive: BTreeSet::new(),
        }
    }
}

/// What the leader should write, and which units are pending.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Changes to the schedule in the order in which to write them; no two change one record. The
    /// confirmations of machines' schedules come last.
    pub changes: Vec<Change>,
    /// Units that should run and fit no machine, in order of name. Shared with the previous plan if
    /// nothing has changed.
    pub pending: Arc<Vec<UnitName>>,
    /// When to plan again even if nothing changes, by the clock of [`PlanContext::now`].
    pub replan_at: Option<Duration>,
    /// Whether the mass-failure protection keeps units on lost machines.
    pub mass_failure: bool,
    /// Why the disruption budget holds back evictions and restarts, in the words that follow
    /// "waiting for".
    pub waits: BTreeSet<String>,
}
