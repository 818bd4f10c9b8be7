//! Counts the restarts of units by systemd, and finds out why units crash.

use std::collections::BTreeMap;
use std::sync::Arc;

use systemd::Systemd;
use unitfile::UnitName;

use super::tasks::Tasks;
use crate::failure::with_causes;
use crate::task_result::TaskResult;
use crate::unit::{ManagedUnit, ManagedUnits};

/// Counts the restarts of the units in `names`, whose status has just been read. Returns those whose
/// number has changed.
pub(super) async fn count_restarts(
    units: &mut ManagedUnits,
    systemd: &impl Systemd,
    names: &[UnitName],
) -> Vec<UnitName> {
    let may_be_restarted = |name: &&UnitName| {
        let unit = units.get(*name);
        name.suffix() == "service" && unit.is_some_and(ManagedUnit::is_launched_and_up)
    };
    let candidates: Vec<UnitName> = names.iter().filter(may_be_restarted).cloned().collect();
    let mut restarts = read_restarts(systemd, &candidates).await;
    restarts.retain(|name, count| units.get_mut(name).is_some_and(|it| it.restarted(*count)));
    restarts.into_keys().collect()
}

/// Returns how often systemd has restarted services.
async fn read_restarts(systemd: &impl Systemd, names: &[UnitName]) -> BTreeMap<UnitName, u32> {
    if names.is_empty() {
        return BTreeMap::new();
    }
    let restarts = systemd.restarts(names).await;
    restarts.unwrap_or_else(|error| {
        tracing::debug!(error = %with_causes(&error), "cannot read the number of restarts");
        BTreeMap::new()
    })
}

/// Searches the journal for the reason of a crash, in the background.
pub(super) fn explain(
    name: UnitName,
    unit: &mut ManagedUnit,
    systemd: &Arc<impl Systemd>,
    tasks: &mut Tasks,
) {
    let started_at = unit.crash_monitor.crashed();
    let (systemd, results) = (Arc::clone(systemd), tasks.sender());
    tasks.spawn(async move {
        let line = systemd.explain_failure(&name, started_at).await;
        let reason = match line {
            Some(line) => format!("crashed: {line}"),
            None => "crashed; the journal has no explanation".to_owned(),
        };
        drop(results.send(TaskResult::CrashExplained(name, reason)));
    });
}
