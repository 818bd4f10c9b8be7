//! Counts the operations of an agent, for metrics.

use std::sync::atomic::AtomicU64;

/// What an agent has done since it was created.
#[derive(Debug, Default)]
pub struct Counters {
    /// Requests to start a unit.
    pub starts: AtomicU64,
    /// Requests to stop a unit.
    pub stops: AtomicU64,
    /// daemon-reloads.
    pub reloads: AtomicU64,
    /// Failed operations on units.
    pub failures: AtomicU64,
}
