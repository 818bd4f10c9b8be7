//! The figures of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// What happened in one run, or in several.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Stats {
    /// The number of faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// The number of API requests that succeeded.
    pub successful_requests: u64,
    /// The number of API requests that were refused or failed.
    pub failed_requests: u64,
    /// The longest time that the cluster took to converge after all faults had ended.
    pub slowest_convergence: Duration,
    /// How often an invocation was checked for having kept running.
    pub invocation_checks: u64,
    /// How many planned stops of ready instances were checked.
    pub planned_stops: u64,
}

impl Stats {
    /// Counts a fault.
    pub(crate) fn count_fault(&mut self, kind: &str) {
        *self.faults.entry(kind.to_owned()).or_default() += 1;
    }

    /// Adds the figures of another run.
    pub(crate) fn add(&mut self, other: &Stats) {
        for (kind, count) in &other.faults {
            *self.faults.entry(kind.clone()).or_default() += count;
        }
        self.successful_requests += other.successful_requests;
        self.failed_requests += other.failed_requests;
        self.slowest_convergence = self.slowest_convergence.max(other.slowest_convergence);
        self.invocation_checks += other.invocation_checks;
        self.planned_stops += other.planned_stops;
    }

    /// The number of faults of all kinds.
    pub(crate) fn total_faults(&self) -> u64 {
        self.faults.values().sum()
    }
}
