//! When leases expire, by this member's clock.
//!
//! As in etcd, deadlines are not replicated: a keep-alive needs no commit, and a new leader gives
//! all leases their full TTL. If the leader was suspended, all leases last longer by that time,
//! because clients could not renew them.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;

/// The leader wakes up when a lease expires. If a lease expired longer ago than this, the leader was
/// suspended or busy.
const SUSPENDED: Duration = Duration::from_millis(500);
/// After a suspension, each lease has at least this time, in which the waiting renewals are read.
const MIN_LEFT: Duration = Duration::from_secs(2);

/// The deadlines of all leases.
#[derive(Debug, Default)]
pub(crate) struct LeaseQueue {
    leases: HashMap<i64, Lease>,
    queue: BTreeSet<(Instant, i64)>,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    ttl: i64,
    deadline: Instant,
}

impl LeaseQueue {
    /// Adds a lease with a TTL in seconds.
    pub(crate) fn grant(&mut self, id: i64, ttl: i64, now: Instant) {
        self.remove(id);
        let deadline = now + Duration::from_secs(ttl.unsigned_abs());
        self.leases.insert(id, Lease { ttl, deadline });
        self.queue.insert((deadline, id));
    }

    /// Renews a lease and returns its TTL in seconds; `None` if it has expired.
    pub(crate) fn renew(&mut self, id: i64, now: Instant) -> Option<i64> {
        let ttl = self.leases.get(&id)?.ttl;
        self.grant(id, ttl, now);
        Some(ttl)
    }

    /// Removes a lease.
    pub(crate) fn remove(&mut self, id: i64) {
        if let Some(lease) = self.leases.remove(&id) {
            self.queue.remove(&(lease.deadline, id));
        }
    }

    /// The remaining TTL of a lease in seconds.
    pub(crate) fn left(&self, id: i64, now: Instant) -> Option<i64> {
        let lease = self.leases.get(&id)?;
        Some(
            lease
                .deadline
                .saturating_duration_since(now)
                .as_secs()
                .cast_signed(),
        )
    }

    /// When the next lease expires.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.queue.first().map(|(deadline, _)| *deadline)
    }

    /// Removes and returns the expired leases. They cannot be renewed any more.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Vec<i64> {
        let mut due = Vec::new();
        if let Some(at) = self.next().filter(|at| now > *at + SUSPENDED) {
            self.postpone(now - at + MIN_LEFT, now);
        }
        while let Some((_, id)) = self.queue.first().copied().filter(|(at, _)| *at <= now) {
            self.remove(id);
            due.push(id);
        }
        due
    }

    /// Notes that a timer which was `due` has fired `now`. If it is more than `SUSPENDED` late,
    /// extends all leases by the delay.
    pub(crate) fn note_wake_up(&mut self, due: Instant, now: Instant) {
        if now > due + SUSPENDED {
            self.postpone(now - due, now);
        }
    }

    /// Starts again with these leases and their TTLs in seconds, all of them renewed.
    pub(crate) fn reset(&mut self, leases: impl Iterator<Item = (i64, i64)>, now: Instant) {
        *self = Self::default();
        leases.for_each(|(id, ttl)| self.grant(id, ttl, now));
    }

    /// Extends all leases, at most as a renewal does.
    fn postpone(&mut self, by: Duration, now: Instant) {
        tracing::warn!(?by, "the store was suspended: all leases last longer");
        self.queue.clear();
        for (id, lease) in &mut self.leases {
            let renewed = now + Duration::from_secs(lease.ttl.unsigned_abs());
            lease.deadline = renewed.min(lease.deadline + by).max(lease.deadline);
            self.queue.insert((lease.deadline, *id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    #[test]
    fn a_lease_expires_at_its_deadline() {
        let start = Instant::now();
        let mut lease_queue = LeaseQueue::default();
        lease_queue.grant(1, 5, start);
        lease_queue.grant(2, 3, start);
        assert_eq!(lease_queue.next(), Some(after(start, 3)));
        assert!(lease_queue.take_expired(after(start, 2)).is_empty());
        assert_eq!(lease_queue.take_expired(after(start, 3)), [2]);
        assert_eq!(lease_queue.take_expired(after(start, 5)), [1]);
        assert_eq!(lease_queue.next(), None);
    }

    #[test]
    fn after_a_suspension_all_leases_last_longer_by_its_time() {
        let start = Instant::now();
        let mut lease_queue = LeaseQueue::default();
        lease_queue.grant(1, 5, start);
        lease_queue.grant(2, 30, start);
        assert!(lease_queue.take_expired(after(start, 20)).is_empty());
        assert_eq!(lease_queue.left(1, after(start, 20)), Some(2));
        assert_eq!(lease_queue.left(2, after(start, 20)), Some(27));
        assert_eq!(lease_queue.take_expired(after(start, 22)), [1]);
    }

    #[test]
    fn a_suspension_that_ends_at_a_deadline_does_not_count_either() {
        let start = Instant::now();
        let mut lease_queue = LeaseQueue::default();
        lease_queue.grant(1, 5, start);
        lease_queue.note_wake_up(after(start, 1), after(start, 1));
        lease_queue.note_wake_up(after(start, 2), after(start, 5));
        assert_eq!(lease_queue.next(), Some(after(start, 8)));
    }

    #[test]
    fn an_expired_lease_cannot_be_renewed() {
        let start = Instant::now();
        let mut lease_queue = LeaseQueue::default();
        lease_queue.grant(1, 5, start);
        assert_eq!(lease_queue.renew(1, after(start, 4)), Some(5));
        assert!(lease_queue.take_expired(after(start, 8)).is_empty());
        assert_eq!(lease_queue.left(1, after(start, 8)), Some(1));
        assert_eq!(lease_queue.take_expired(after(start, 9)), [1]);
        assert_eq!(lease_queue.renew(1, after(start, 9)), None);
    }
}
