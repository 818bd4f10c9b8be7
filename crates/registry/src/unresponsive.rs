//! Machines that have not renewed their leases lately, and may be lost soon.

use std::collections::{BTreeMap, BTreeSet};

use fleet::MachineId;
use futures_util::future::join_all;

use crate::Registry;

/// Number of leases that are read concurrently.
const CONCURRENT_READS: usize = 64;

impl Registry {
    /// Returns the machines whose leases are overdue for renewal. `leases` are the leases of the
    /// machines to check. A lease that cannot be read does not count as overdue: while etcd is
    /// unreachable, no machine can renew.
    pub async fn unresponsive(&self, leases: &BTreeMap<MachineId, i64>) -> BTreeSet<MachineId> {
        let leases: Vec<(&MachineId, &i64)> = leases.iter().collect();
        let mut unresponsive = BTreeSet::new();
        for batch in leases.chunks(CONCURRENT_READS) {
            let reads = batch.iter().map(|&(_, lease)| self.is_overdue(*lease));
            for ((machine, _), is_overdue) in batch.iter().zip(join_all(reads).await) {
                if is_overdue {
                    unresponsive.insert((*machine).clone());
                }
            }
        }
        unresponsive
    }

    async fn is_overdue(&self, lease: i64) -> bool {
        let info = self.etcd.lease_info(lease).await;
        info.is_ok_and(|info| info.is_overdue())
    }
}
