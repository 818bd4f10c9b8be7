//! Statistics of calls, by operation.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

/// Statistics of one operation, such as "reading a lease".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OperationStats {
    /// Number of completed calls, successful or not.
    pub count: u64,
    /// Number of calls that failed after all attempts.
    pub failures: u64,
    /// Total duration of all calls.
    pub time: Duration,
}

/// Statistics of all operations by their names.
#[derive(Debug, Default)]
pub(crate) struct Metrics(Mutex<BTreeMap<&'static str, OperationStats>>);

impl Metrics {
    /// Adds a completed call.
    pub(crate) fn record(&self, operation: &'static str, duration: Duration, failed: bool) {
        let mut operations = self.0.lock();
        let stats = operations.entry(operation).or_default();
        stats.count += 1;
        stats.failures += u64::from(failed);
        stats.time += duration;
    }

    /// Returns a copy of the statistics.
    pub(crate) fn snapshot(&self) -> BTreeMap<&'static str, OperationStats> {
        self.0.lock().clone()
    }
}
