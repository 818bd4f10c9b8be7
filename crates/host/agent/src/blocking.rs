//! Keeps slow I/O away from the threads on which the machine's lease depends.
//!
//! A single-threaded runtime belongs to a test or simulation. The work then runs in place, so that no
//! other thread influences the order of events.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs blocking I/O outside of the async runtime's threads.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => Ok(work()),
        _ => os::task::spawn_blocking(work).await,
    }
}

/// Runs I/O that takes seconds on a busy disk. Another thread takes over the runtime's timers and
/// sockets meanwhile.
pub(crate) fn wait_for_disk<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => work(),
        _ => tokio::task::block_in_place(work),
    }
}
