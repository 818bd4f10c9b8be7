//! Finds the claims of fenced units that the leader may delete.

use std::collections::BTreeMap;
use std::time::Duration;

use unitfile::UnitName;

use crate::fence::Claim;
use crate::{Cluster, MachineId};

/// Tracks for how long the machines that hold claims have been lost.
///
/// Times are measured with the leader's monotonic clock, from when this leader first sees that a
/// machine is lost. A new leader starts over, so that a claim never expires too early.
#[derive(Debug, Default)]
pub struct ClaimExpiry {
    lost_since: BTreeMap<MachineId, Duration>,
    next_expiry: Option<Duration>,
}

impl ClaimExpiry {
    /// The claims that have expired: the machine has been lost for long enough to have stopped the
    /// unit, or has booted since it claimed the unit. `now` is the time of the monotonic clock.
    pub fn expired(&mut self, cluster: &Cluster, now: Duration) -> Vec<(UnitName, Claim)> {
        let mut expired = Vec::new();
        let mut lost_since = BTreeMap::new();
        self.next_expiry = None;
        for (unit, claim) in &cluster.claims {
            if let Some(machine) = cluster.machines.get(&claim.machine) {
                if machine.boot_id != claim.boot_id {
                    expired.push((unit.clone(), claim.clone()));
                }
                continue;
            }
            let since = self.lost_since.get(&claim.machine).copied().unwrap_or(now);
            lost_since.insert(claim.machine.clone(), since);
            let expiry = since.saturating_add(claim.stopped_after);
            if expiry <= now {
                expired.push((unit.clone(), claim.clone()));
            } else {
                let next_expiry = self.next_expiry.map_or(expiry, |next| next.min(expiry));
                self.next_expiry = Some(next_expiry);
            }
        }
        self.lost_since = lost_since;
        expired
    }

    /// When the next claim expires if no machine returns.
    pub fn next_expiry(&self) -> Option<Duration> {
        self.next_expiry
    }
}
