//! Counts the operations of an agent, for metrics.

use std::sync::atomic::AtomicU64;

/// What an agent has done since it was created.
#[derive(Debug, Default)]
pub struct Counters {
    /// Start jobs.
    pub starts: AtomicU64,
    /// Stop jobs.
    pub stops: AtomicU64,
    /// daemon-reloads.
    pub reloads: AtomicU64,
    /// Failed operations on units.
    pub failures: AtomicU64,
}
