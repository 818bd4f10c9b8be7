//! Lets jobs and timers continue where they have stopped on other machines.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use agent_plan::{Outcome, Version, Wait};
use model::run::{Launch, RunUpdate};
use model::{Assignment, Ending};
use os::time::unix_millis;
use records::{Registry, UnitSnapshot};
use systemd::TimerStamps;
use unitfile::{UnitName, UnitType};

use super::RunWriter;
use crate::failure::with_causes;
use crate::unit_files::UnitFiles;

/// Prepares the start of units: gives persistent timers their latest stamps, and finds the jobs that
/// have finished. Returns the units that must not start.
pub(crate) async fn resume(
    starts: &[(Arc<Version>, Assignment)],
    registry: &Registry,
    stamps: Option<TimerStamps>,
    writer: &RunWriter,
    files: &UnitFiles,
) -> Vec<(UnitName, Outcome)> {
    let mut outcomes = Vec::new();
    let names = Vec::from_iter(
        starts
            .iter()
            .map(|(version, _)| version.spec.names.record.clone()),
    );
    if names.is_empty() {
        return outcomes;
    }
    let records = tokio::try_join!(registry.run_logs(&names), registry.unit_snapshot(&names));
    let (mut logs, units) = match records {
        Ok(records) => records,
        Err(error) => {
            let outcome = Outcome::Failed(Wait::RunsUnknown(with_causes(&error)).into());
            return Vec::from_iter(names.into_iter().map(|name| (name, outcome.clone())));
        }
    };
    for (name, (_, assignment)) in names.into_iter().zip(starts) {
        let mut logs = logs.remove(&name).unwrap_or_default().into_values();
        if name.unit_type() == UnitType::Timer {
            let stamp = logs.filter_map(|log| log.timer_stamp).max();
            let time = stamp.and_then(|stamp| UNIX_EPOCH.checked_add(Duration::from_millis(stamp)));
            // tolerate a failure: the timer starts all the same, and misses one run at most
            if let Some((stamps, time)) = stamps.as_ref().zip(time)
                && let Err(error) = stamps.advance(&name, time)
            {
                tracing::warn!(unit = %name, %error, "cannot set the time of the timer's last run");
            }
        } else if let Some(revision) = assigned_revision(&units, &name, assignment) {
            if logs.any(|log| log.has_finished(revision)) {
                let outcome = match files.mark_ended(&name, &Ending::Finished) {
                    Ok(()) => Outcome::FinishedEarlier,
                    Err(error) => Outcome::Failed(error.into()),
                };
                outcomes.push((name, outcome));
            } else {
                let time = unix_millis(SystemTime::now());
                writer.push(&name, RunUpdate::Launch(Launch { revision, time }));
            }
        }
    }
    outcomes
}

/// Returns the revision of a unit's record; none if the record has changed since the assignment.
fn assigned_revision(units: &UnitSnapshot, name: &UnitName, assigned: &Assignment) -> Option<i64> {
    let unit = units.cluster.units.get(name)?;
    let is_current = unit.hash == assigned.hash && unit.desired == assigned.desired;
    units.revisions.get(name).copied().filter(|_| is_current)
}
