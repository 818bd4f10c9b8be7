//! How long the answers of other machines are reused.

use std::time::Duration;

/// For how long clients that poll share the answers of many machines. In a large cluster, good news is shared
/// for longer, so that asking takes a small part of the time. Bad news is always checked again soon.
pub(crate) fn shared_for(machines: usize, is_all_well: bool) -> Duration {
    let seconds = if is_all_well { 2 * machines as u64 } else { 0 };
    Duration::from_secs(seconds.clamp(10, 45))
}
