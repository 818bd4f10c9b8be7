//! What the cluster and the plain server do in different ways.

use std::thread;

use anyhow::Result;
use integration::{Lab, Machine};

/// A place where the application runs.
pub(super) trait Side: Sync {
    /// `cluster` or `plain`.
    fn name(&self) -> &'static str;

    fn lab(&self) -> &Lab;

    /// Whether the machines run Flotilla. A side without it gets none of Flotilla's events.
    fn has_flotilla(&self) -> bool;

    /// Starts the application.
    fn deploy(&self) -> Result<()>;

    /// Replaces the site's instances one at a time. Returns `false` after a rollback.
    fn release(&self, version: &str) -> Result<bool>;

    /// Backs up both databases.
    fn back_up(&self) -> Result<()>;

    /// Tries to deploy an application that does not start, and removes it.
    fn deploy_failing_application(&self) -> Result<()>;

    /// Installs Flotilla's final programs on a machine, and restarts fleetd.
    fn upgrade(&self, machine: &Machine) -> Result<()>;

    /// Waits until a cluster has all its members, voters and replicas again, and its units have
    /// returned. The plain server has nothing to wait for.
    fn wait_until_complete(&self) -> Result<()>;
}

/// Calls a function for all items at the same time. Returns the results in order, or the first error.
pub(super) fn in_parallel<Item: Send, T: Send>(
    items: impl IntoIterator<Item = Item>,
    call: impl Fn(Item) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let call = &call;
        let threads = Vec::from_iter(items.into_iter().map(|it| scope.spawn(move || call(it))));
        let join = |thread: thread::ScopedJoinHandle<'_, _>| {
            let result = thread.join();
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.into_iter().map(join).collect()
    })
}
