//! Which job must end before its machine reboots.

use std::time::Duration;

use model::spec::DEFAULT_JOB_WAIT;
use model::{Cluster, DesiredState, Kind, MachineId};
use unitfile::UnitType;

use crate::wait::Wait;

/// Lets the jobs on a machine end, whether they move or stay, each within its `WaitForJobSec=`.
pub(crate) fn let_jobs_end(
    cluster: &Cluster,
    machine: &MachineId,
    waited: Duration,
) -> Result<(), Wait> {
    let on_machine = cluster.unit_states.iter().filter_map(|(name, states)| {
        let (unit, state) = (cluster.units.get(name)?, states.get(machine)?);
        let file = &cluster.files.get(&state.hash)?.file;
        Some((unit, state, Kind::of(name, file)))
    });
    let units = Vec::from_iter(on_machine);
    let timers = units
        .iter()
        .filter(|(unit, ..)| unit.name.unit_type() == UnitType::Timer);
    let of_timers = Vec::from_iter(timers.filter_map(|(.., kind)| kind.activated_unit()));
    let assigned = cluster.schedule.get(machine);
    for (unit, state, kind) in &units {
        // the timer of a job that moves may have left the machine already
        let moves = assigned.is_none_or(|it| !it.contains_key(&unit.name));
        let has_timer = moves || of_timers.contains(&&unit.name);
        let by_timer = has_timer && state.current_state != DesiredState::Launched;
        let limit = unit.requirements.as_ref().and_then(|it| it.job_wait);
        let limit = limit.map_or(DEFAULT_JOB_WAIT, Duration::from_secs);
        if kind.is_running_job(state.active_state(), by_timer) && waited < limit {
            let job = unit.name.clone();
            return Err(Wait::JobRunning { job, limit });
        }
    }
    Ok(())
}
