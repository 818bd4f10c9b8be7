//! Waits for effects that follow a command with a delay.

use std::time::Duration;

use anyhow::Result;
use integration::{Cluster, Machine, wait_for};

/// The time limit for an effect.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until `read` returns a text that contains all `parts`, and returns that text.
pub(crate) fn wait_for_text(parts: &[&str], read: impl Fn() -> Result<String>) -> Result<String> {
    wait_for(&format!("{parts:?}"), TIMEOUT, || match read() {
        Ok(text) if parts.iter().all(|part| text.contains(*part)) => Ok(text),
        Ok(text) => Err(text),
        Err(error) => Err(format!("{error:#}")),
    })
}

/// Repeats a command of `fleetctl` until it succeeds and prints a text.
pub(crate) fn wait_for_output(cluster: &Cluster, command: &str, text: &str) -> Result<()> {
    wait_for_text(&[text], || cluster.fleetctl(command)).map(drop)
}

/// Waits until a timer has elapsed for the last time and its service has ended.
pub(crate) fn wait_until_elapsed(machine: &Machine, timer: &str) -> Result<()> {
    wait_for_text(&["elapsed"], || machine.property(timer, "SubState")).map(drop)
}

/// Waits until no machine reports a unit. `fleetctl destroy` returns before that.
pub(crate) fn wait_until_destroyed(cluster: &Cluster, unit: &str) -> Result<()> {
    cluster.wait_where(unit, "is destroyed", |rows| rows.is_empty().then_some(()))
}
