//! Finds the running jobs, which may end before they are replaced or moved (`WaitForJobSec=`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use unitfile::UnitName;

use crate::unit::{Unit, Units};

/// A running job, and how long it may continue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunningJob<'a> {
    pub(crate) name: &'a UnitName,
    pub(crate) limit: Duration,
}

/// Returns the units whose stop would end a job, each with the job that may continue longest.
pub(crate) fn running_jobs(units: &Units) -> BTreeMap<&UnitName, RunningJob<'_>> {
    let timer_jobs: BTreeSet<&UnitName> = units.values().filter_map(Unit::timer_job).collect();
    let mut jobs = BTreeMap::new();
    for (name, unit) in units {
        let Some((spec, state)) = unit.spec().zip(unit.seen.state()) else {
            continue;
        };
        let has_timer = unit.origin.had_timer || timer_jobs.contains(name);
        let by_timer = has_timer && !unit.phase.is_launched();
        if !spec.kind.is_running_job(state, by_timer) {
            continue;
        }
        let job = RunningJob {
            name,
            limit: spec.job_wait(),
        };
        for needed in with_stop_dependencies(units, name) {
            let longest: &mut RunningJob<'_> = jobs.entry(needed).or_insert(job);
            if job.limit > longest.limit {
                *longest = job;
            }
        }
    }
    jobs
}

/// Returns a unit and those whose stop stops it, directly or through others.
pub(crate) fn with_stop_dependencies<'a>(
    units: &'a Units,
    name: &'a UnitName,
) -> BTreeSet<&'a UnitName> {
    let mut found = BTreeSet::new();
    let mut open = vec![name];
    while let Some(name) = open.pop() {
        if let Some(spec) = units.get(name).and_then(Unit::spec)
            && found.insert(name)
        {
            open.extend(&spec.requirements.stops_with);
        }
    }
    found
}
