//! Lets jobs and timers continue where they have stopped on other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fleet::Assignment;
use fleet::run::{Launch, RunUpdate, has_shared_stamp, runs_once};
use registry::{Registry, UnitSnapshot};
use systemd::TimerStamps;
use unitfile::{UnitName, UnitType};

use super::{RunWriter, unix_millis};
use crate::failure::{Failure, with_causes};
use crate::unit_files::UnitFiles;

/// The units that must not be started.
#[derive(Debug, Default)]
pub(crate) struct Resumed {
    /// Jobs that have succeeded already.
    pub(crate) finished: BTreeSet<UnitName>,
    /// Units whose earlier runs cannot be read.
    pub(crate) blocked: BTreeMap<UnitName, Failure>,
}

/// Prepares the start of units: gives persistent timers their latest stamps, and finds the jobs that
/// have finished.
pub(crate) async fn resume(
    starts: &BTreeMap<UnitName, Assignment>,
    files: &UnitFiles,
    registry: &Registry,
    stamps: Option<TimerStamps>,
    writer: &RunWriter,
) -> Resumed {
    let mut resumed = Resumed::default();
    let names = starts
        .keys()
        .filter(|name| depends_on_earlier_runs(files, name));
    let names: Vec<UnitName> = names.cloned().collect();
    if names.is_empty() {
        return resumed;
    }
    let records = tokio::try_join!(registry.run_logs(&names), registry.unit_snapshot(&names));
    let (mut logs, units) = match records {
        Ok(records) => records,
        Err(error) => {
            let problem = format!("cannot read its earlier runs: {}", with_causes(&error));
            let blocked = names
                .into_iter()
                .map(|name| (name, Failure::waiting(&problem)));
            resumed.blocked.extend(blocked);
            return resumed;
        }
    };
    for name in names {
        let mut logs = logs.remove(&name).unwrap_or_default().into_values();
        if name.unit_type() == UnitType::Timer {
            let stamp = logs.filter_map(|log| log.timer_stamp).max();
            let time = stamp.and_then(|stamp| UNIX_EPOCH.checked_add(Duration::from_millis(stamp)));
            // the timer starts all the same, and misses one run at most
            if let Some((stamps, time)) = stamps.as_ref().zip(time)
                && let Err(error) = stamps.advance(&name, time)
            {
                tracing::warn!(unit = %name, %error, "cannot set the time of the timer's last run");
            }
        } else if let Some(revision) = assigned_revision(&units, &name, &starts[&name]) {
            if logs.any(|log| log.has_finished(revision)) {
                resumed.finished.insert(name);
            } else {
                let time = unix_millis(SystemTime::now());
                writer.push(&name, RunUpdate::Launch(Launch { revision, time }));
            }
        }
    }
    resumed
}

fn depends_on_earlier_runs(files: &UnitFiles, name: &UnitName) -> bool {
    match name.unit_type() {
        UnitType::Timer => files
            .file_with(name, "Persistent")
            .is_some_and(|(file, requirements)| has_shared_stamp(&file, &requirements)),
        UnitType::Service => files
            .file_with(name, "oneshot")
            .is_some_and(|(file, requirements)| runs_once(&file, &requirements)),
        _ => false,
    }
}

/// Returns the revision of a unit's record; none if the record has changed since the assignment.
fn assigned_revision(units: &UnitSnapshot, name: &UnitName, assigned: &Assignment) -> Option<i64> {
    let unit = units.cluster.units.get(name)?;
    let is_current = unit.hash == assigned.hash && unit.desired == assigned.desired;
    units.revisions.get(name).copied().filter(|_| is_current)
}
