//! Follows which machine has claimed each address of a unit.

use std::collections::BTreeMap;
use std::net::IpAddr;

use etcd_access::RangeWatch;
use model::MachineId;
use model::address::address_of_service;

use crate::Registry;
use crate::records::Claim;

/// A watch of the claims.
pub struct HolderWatch {
    registry: Registry,
    watch: RangeWatch,
    holders: BTreeMap<IpAddr, MachineId>,
}

impl Registry {
    /// Watches the claims of addresses. The first [`changed`](HolderWatch::changed) returns all.
    pub fn watch_holders(&self) -> HolderWatch {
        HolderWatch {
            registry: self.clone(),
            watch: RangeWatch::small(self.etcd.clone(), self.keyspace.range::<Claim>()),
            holders: BTreeMap::new(),
        }
    }
}

impl HolderWatch {
    /// Waits for a change, through any outage, and returns the holders. Cancel safe.
    pub async fn changed(&mut self) -> &BTreeMap<IpAddr, MachineId> {
        let (update, keyspace) = (self.watch.next().await, &self.registry.keyspace);
        if update.is_complete {
            self.holders.clear();
        }
        for change in &update.changes {
            let unit = keyspace.id::<Claim>(change.record.key());
            let Some(ip) = unit.as_ref().and_then(address_of_service) else {
                continue;
            };
            match change
                .written()
                .and_then(|record| keyspace.decode::<Claim>(record))
            {
                Some(claim) => self.holders.insert(ip, claim.value.machine),
                None => self.holders.remove(&ip),
            };
        }
        &self.holders
    }
}
