//! Joins the run logs of all machines into one history for each job.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use model::run::{Run, RunLog};
use model::{Cluster, MachineId, Unit};
use unitfile::{UnitName, UnitType};

use crate::Api;
use crate::error::ApiError;
use crate::selection::Selection;

/// The runs of a job, or those of a global job on one machine.
pub(crate) struct JobHistory {
    pub(crate) unit: UnitName,
    /// The machine, if the job is global.
    pub(crate) machine: Option<MachineId>,
    /// Latest first.
    pub(crate) runs: Vec<(MachineId, Run)>,
    /// When the last successful run ended, in milliseconds since the Unix epoch.
    pub(crate) last_success: Option<u64>,
}

/// Reads the histories of the selected jobs, and of the services of the selected timers.
pub(crate) async fn histories(
    api: &Api,
    selection: Selection,
) -> Result<Vec<JobHistory>, ApiError> {
    let units = selection.clone();
    let jobs = api
        .query(move |snapshot| selected_jobs(snapshot.cluster(), &units))
        .await?;
    let mut logs = api
        .registry
        .run_logs(&Vec::from_iter(jobs))
        .await
        .map_err(|error| ApiError::registry("reading runs", &error))?;
    for logs in logs.values_mut() {
        logs.retain(|machine, _| selection.has_machine(machine));
    }
    api.query(move |snapshot| {
        let cluster = snapshot.cluster();
        let existing = logs
            .into_iter()
            .filter_map(|(name, logs)| Some((cluster.units.get(&name)?, logs)));
        existing
            .flat_map(|(unit, logs)| join(cluster, unit, logs))
            .collect()
    })
    .await
}

/// The selected jobs, and the services of the selected timers.
pub(crate) fn selected_jobs(cluster: &Cluster, selection: &Selection) -> BTreeSet<UnitName> {
    let job = |unit: &Unit| {
        let job = match unit.name.unit_type() {
            UnitType::Timer => {
                let kind = model::Kind::of(&unit.name, &cluster.files.get(&unit.hash)?.file);
                kind.activated_unit()?.clone()
            }
            _ if unit.requirements.as_ref()?.is_job => unit.name.clone(),
            _ => return None,
        };
        (selection.has_unit(&unit.name) || selection.has_unit(&job)).then_some(job)
    };
    cluster.units.values().filter_map(job).collect()
}

fn join(cluster: &Cluster, unit: &Unit, logs: BTreeMap<MachineId, RunLog>) -> Vec<JobHistory> {
    let is_global = unit.is_global(cluster.targets.contains_key(&unit.name));
    let mut histories = BTreeMap::new();
    for (machine, mut log) in logs {
        if !has_unit(cluster, &machine, &unit.name) {
            if is_global {
                // no later run would ever replace a failure on this machine
                continue;
            }
            log.lose_open_runs();
        }
        let key = is_global.then(|| machine.clone());
        let history = histories.entry(key.clone()).or_insert_with(|| JobHistory {
            unit: unit.name.clone(),
            machine: key,
            runs: Vec::new(),
            last_success: None,
        });
        history.last_success = history.last_success.max(log.last_success);
        history
            .runs
            .extend(log.runs.into_iter().map(|run| (machine.clone(), run)));
        history.runs.sort_by_key(|(_, run)| Reverse(run.started));
    }
    histories.into_values().collect()
}

/// Whether a machine is registered and has a unit, so that it will report the end of a run.
fn has_unit(cluster: &Cluster, machine: &MachineId, unit: &UnitName) -> bool {
    let assigned = cluster.schedule.get(machine);
    cluster.machines.contains_key(machine)
        && (assigned.is_some_and(|units| units.contains_key(unit))
            || cluster.is_removal_ordered(machine, unit))
}
