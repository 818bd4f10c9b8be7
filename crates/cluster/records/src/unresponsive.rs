//! Machines that have not renewed their leases lately, and may be lost soon.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use model::MachineId;
use tokio::time::Instant;

use crate::Registry;

/// Number of leases that are read concurrently.
const CONCURRENT_READS: usize = 64;

/// Finds the unresponsive machines.
///
/// The leader asks after each loss of a machine. So that many losses do not each cost a read of all
/// leases, a lease is read again only when the answer may have changed.
#[derive(Debug)]
pub struct LeaseMonitor {
    registry: Registry,
    /// By lease.
    readings: BTreeMap<i64, Reading>,
}

#[derive(Debug, Clone, Copy)]
struct Reading {
    is_overdue: bool,
    valid_until: Instant,
}

impl LeaseMonitor {
    /// How long an overdue lease counts as such, before it is read again.
    pub const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

    /// Creates a monitor that has read no lease yet.
    pub fn new(registry: Registry) -> Self {
        let readings = BTreeMap::new();
        LeaseMonitor { registry, readings }
    }

    /// Returns the machines whose leases are overdue for renewal. `leases` are the leases of the
    /// machines to check. A lease that cannot be read does not count as overdue: while etcd is
    /// unreachable, no machine can renew.
    #[boxed::future]
    pub async fn unresponsive(&mut self, leases: &BTreeMap<MachineId, i64>) -> BTreeSet<MachineId> {
        let now = Instant::now();
        self.readings.retain(|_, reading| now < reading.valid_until);
        let unknown = leases.values().copied();
        let unknown = Vec::from_iter(unknown.filter(|lease| !self.readings.contains_key(lease)));
        for batch in unknown.chunks(CONCURRENT_READS) {
            let readings = join_all(batch.iter().map(|lease| self.read(*lease))).await;
            self.readings.extend(readings.into_iter().flatten());
        }
        let is_overdue = |lease| {
            self.readings
                .get(lease)
                .is_some_and(|reading| reading.is_overdue)
        };
        let overdue = leases.iter().filter(|(_, lease)| is_overdue(*lease));
        overdue.map(|(machine, _)| machine.clone()).collect()
    }

    async fn read(&self, lease: i64) -> Option<(i64, Reading)> {
        let requested = Instant::now();
        let info = self.registry.etcd.lease_info(lease).await.ok()?;
        let is_overdue = info.is_overdue();
        let lasts = if is_overdue {
            Self::RECHECK_INTERVAL
        } else {
            info.time_until_overdue()
        };
        let reading = Reading {
            is_overdue,
            valid_until: requested.checked_add(lasts)?,
        };
        Some((lease, reading))
    }
}
