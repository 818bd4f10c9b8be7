//! What one login may use.

/// The space of a login. Each machine may exceed it by the one write that it has in progress.
pub(crate) const QUOTA_BYTES: usize = 1 << 20;

/// The watches of a login on each machine.
pub(crate) const MAX_WATCHES: usize = 8;

/// The longest lease. It limits how long the leases of a deleted login remain.
pub(crate) const MAX_LEASE_SECONDS: i64 = 3600;
