//! Which jobs, services and deployments need attention, by the lists of the API.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{Deployment, Rollout, UnitRun, UnitStatus};
use model::{Activity, DesiredState};
use unitfile::UnitName;

/// For how many seconds a failed rollout or deployment is reported.
const RECENT_FAILURE: u64 = 86_400;

/// Returns the failed runs among `last_runs`, for the jobs that are on a machine. It uses runs
/// because a job's state no longer shows the failure after a move or a reboot.
pub fn failed_runs<'a>(units: &[UnitStatus], last_runs: &'a [UnitRun]) -> Vec<&'a UnitRun> {
    let placed = units.iter().filter(|unit| !unit.states.is_empty());
    let placed = BTreeSet::from_iter(placed.map(|unit| &unit.name));
    let is_failed = |last: &&UnitRun| last.run.result.is_failure() && placed.contains(&last.unit);
    last_runs.iter().filter(is_failed).collect()
}

/// The rollouts that have failed lately. `now` is in seconds since the Unix epoch.
pub fn failed_rollouts(rollouts: &[Rollout], now: u64) -> impl Iterator<Item = &Rollout> {
    rollouts.iter().filter(move |rollout| {
        rollout.failure.is_some() && now.saturating_sub(rollout.time) < RECENT_FAILURE
    })
}

/// Returns the deployments that have failed lately. It leaves out a deployment if failed rollouts
/// already report all of its failed units.
pub fn failed_deployments<'a>(
    deployments: &'a [Deployment],
    rollouts: &[Rollout],
    now: u64,
) -> impl Iterator<Item = &'a Deployment> {
    let told = rollouts
        .iter()
        .filter_map(|rollout| rollout.failure.as_ref());
    let told = BTreeSet::from_iter(told.map(|failure| &failure.unit));
    deployments.iter().filter(move |deployment| {
        now.saturating_sub(deployment.time) < RECENT_FAILURE
            && deployment
                .failures
                .iter()
                .any(|failure| !told.contains(&failure.unit))
    })
}

/// The copies of a service with `MinReady=`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Copies {
    /// The value of the option.
    pub minimum: usize,
    /// How many run.
    pub ready: usize,
    /// How many should run.
    pub all: usize,
}

/// The services that have lost copies, and are down to their `MinReady=`. `offline` machines may each have
/// had a copy of a global unit.
pub fn services_at_minimum<'a>(
    units: impl IntoIterator<Item = &'a UnitStatus>,
    offline: usize,
) -> BTreeMap<UnitName, Copies> {
    let mut services = BTreeMap::new();
    for unit in units
        .into_iter()
        .filter(|unit| unit.desired_state == DesiredState::Launched)
    {
        if let (Some(minimum), Ok(name)) = (unit.min_ready, unit.name.parse()) {
            let copies = services
                .entry(model::Rollout::service(&name))
                .or_insert(Copies {
                    minimum,
                    ready: 0,
                    all: 0,
                });
            copies.ready += unit
                .states
                .iter()
                .filter(|state| state.activity() == Activity::Running)
                .count();
            copies.all += if unit.global {
                unit.states.len() + offline
            } else {
                1
            };
        }
    }
    services.retain(|_, copies| copies.ready <= copies.minimum && copies.ready < copies.all);
    services
}
