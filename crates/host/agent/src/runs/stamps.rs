//! Removes the stamps that timers must not start with, and those of timers that have left.
//!
//! A stamp is the file in which systemd keeps the time of a persistent timer's last run.

use model::MachineId;
use model::run::returns_to;
use records::Registry;
use systemd::TimerStamps;
use unitfile::UnitName;

/// Removes the stamps of timers that have left this machine for good. A later timer with the same
/// name would catch up on runs that it has never missed.
pub(super) async fn remove_leftovers(
    timers: &[UnitName],
    machine: &MachineId,
    registry: &Registry,
    stamps: &TimerStamps,
) -> Result<(), records::Error> {
    let timers = timers.iter().filter(|timer| stamps.get(timer).is_some());
    let timers: Vec<UnitName> = timers.cloned().collect();
    if timers.is_empty() {
        return Ok(());
    }
    let cluster = registry.unit_snapshot(&timers).await?.cluster;
    for timer in timers
        .iter()
        .filter(|timer| !returns_to(&cluster, timer, machine))
    {
        remove_stamp(stamps, timer);
    }
    Ok(())
}

/// Removes the time of a timer's last run. A failure is only logged: the timer starts all the same.
pub(crate) fn remove_stamp(stamps: &TimerStamps, timer: &UnitName) {
    if let Err(error) = stamps.remove(timer) {
        tracing::warn!(unit = %timer, %error, "cannot remove the time of the timer's last run");
    }
}
