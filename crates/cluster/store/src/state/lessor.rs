//! Leases with their TTLs and attached keys, like etcd's lessor.
//!
//! The [`LeaseQueue`](crate::lease_queue::LeaseQueue) decides when leases expire.

use std::collections::{BTreeMap, BTreeSet};

use prost::bytes::Bytes;

use super::RequestError;
use crate::proto::etcdserverpb::LeaseGrantRequest;

/// The minimum TTL in seconds: 1.5 election timeouts with etcd's defaults.
const MIN_TTL: i64 = 2;
/// The maximum TTL in seconds, as in etcd.
const MAX_TTL: i64 = 9_000_000_000;

/// The approximate size of a lease in memory, without its keys.
const LEASE_BYTES: usize = 256;

/// All leases.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lessor {
    table: BTreeMap<i64, Lease>,
}

/// One lease.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lease {
    ttl: i64,
    keys: BTreeSet<Bytes>,
}

impl Lease {
    /// The granted TTL in seconds.
    pub(crate) fn ttl(&self) -> i64 {
        self.ttl
    }

    /// The keys that are deleted with the lease, sorted.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.iter()
    }
}

impl Lessor {
    /// Validates a grant request and returns ID and TTL.
    pub(crate) fn admit(&self, request: &LeaseGrantRequest) -> Result<(i64, i64), RequestError> {
        match request {
            LeaseGrantRequest { id: 0, .. } => Err(RequestError::LeaseNotFound),
            LeaseGrantRequest { ttl, .. } if *ttl > MAX_TTL => Err(RequestError::LeaseTtlTooLarge),
            LeaseGrantRequest { id, .. } if self.get(*id).is_some() => {
                Err(RequestError::LeaseExists)
            }
            LeaseGrantRequest { id, ttl } => Ok((*id, (*ttl).max(MIN_TTL))),
        }
    }

    pub(crate) fn grant(&mut self, id: i64, ttl: i64) {
        self.table.entry(id).or_default().ttl = ttl;
    }

    pub(crate) fn remove(&mut self, id: i64) {
        self.table.remove(&id);
    }

    /// The approximate size of all leases in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.table.len() * LEASE_BYTES
    }

    pub(crate) fn get(&self, id: i64) -> Option<&Lease> {
        self.table.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.table.iter().map(|(id, lease)| (*id, lease))
    }

    /// Attaches a key to another lease; 0 means no lease.
    pub(crate) fn attach(&mut self, key: &Bytes, from: i64, to: i64) {
        if from == to {
            return;
        }
        if let Some(lease) = self.table.get_mut(&from) {
            lease.keys.remove(key);
        }
        if let Some(lease) = self.table.get_mut(&to) {
            lease.keys.insert(key.clone());
        }
    }
}
