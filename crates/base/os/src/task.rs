//! Starts tasks, as tokio's functions of the same names do.
//!
//! Those compile about 50 kB of machine code for each type of future or closure, and so for each call.
//! A boxed task needs that code only once for each type of result, and costs one allocation.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Runs a future in a task of its own.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(future) as Pin<Box<dyn Future<Output = T> + Send>>)
}

/// Runs a function on a thread on which it may block.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>)
}
