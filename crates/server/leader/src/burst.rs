//! How long the leader waits for the rest of a large request.
//!
//! A request for many units arrives in many transactions. With a plan for each of them, every machine
//! would get its units two or three at a time, and pay for each portion.

use std::time::Duration;

use model::{ChangeSet, ChangedItem, Cluster};
use unitfile::UnitName;

/// A transaction with this many new units is probably followed by another.
const MANY_UNITS: usize = 32;
/// The wait for the next transaction, for each machine of the cluster: 300 ms with 100 machines.
/// Waiting saves more work in a larger cluster.
const GAP_PER_MACHINE: Duration = Duration::from_millis(3);
/// The longest wait for all transactions.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// A series of transactions that each bring many units.
pub(crate) struct Burst {
    began: Duration,
    /// When to plan, unless another such transaction arrives.
    pub(crate) end: Duration,
}

impl Burst {
    /// Returns none if the changes bring only a few units.
    pub(crate) fn begin(cluster: &Cluster, changes: &ChangeSet, now: Duration) -> Option<Burst> {
        let mut burst = Burst {
            began: now,
            end: now,
        };
        burst.observe(cluster, changes, now);
        (burst.end > now).then_some(burst)
    }

    pub(crate) fn observe(&mut self, cluster: &Cluster, changes: &ChangeSet, now: Duration) {
        let ChangeSet::Items(items) = changes else {
            return;
        };
        let is_unplaced = |unit: &UnitName| {
            cluster.units.contains_key(unit) && !cluster.targets.contains_key(unit)
        };
        let new_units = items
            .iter()
            .filter(|&item| matches!(item, ChangedItem::Unit(unit) if is_unplaced(unit)));
        if new_units.count() >= MANY_UNITS {
            let machines = u32::try_from(cluster.machines.len()).unwrap_or(u32::MAX);
            self.end = (now + GAP_PER_MACHINE * machines).min(self.began + MAX_WAIT);
        }
    }
}
