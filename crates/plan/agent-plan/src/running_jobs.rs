//! Finds the running jobs, which may end before they are replaced or moved (`WaitForJobSec=`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::volume::VolumeName;
use unitfile::UnitName;

use crate::intent::Intent;
use crate::unit::{Unit, Units};

/// A running job, and how long it may continue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunningJob<'a> {
    pub(crate) name: &'a UnitName,
    pub(crate) limit: Duration,
}

/// Returns the units that keep running for a job, each with the job that may continue longest.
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
        for needed in with_stop_dependencies(units, name)
            .into_iter()
            .chain(leaving_with_volume(units, unit))
        {
            let longest: &mut RunningJob<'_> = jobs.entry(needed).or_insert(job);
            if job.limit > longest.limit {
                *longest = job;
            }
        }
    }
    jobs
}

/// Returns the units that leave together with a job because of a managed volume. They cannot start
/// elsewhere before the job has ended, so they serve here meanwhile.
fn leaving_with_volume<'a>(units: &'a Units, job: &Unit) -> Vec<&'a UnitName> {
    fn volumes(unit: &Unit) -> &[VolumeName] {
        let leaving = unit.spec().filter(|_| unit.goal.intent == Intent::Remove);
        leaving.map_or(&[], |spec| spec.requirements.volume_names())
    }
    let is_managed = |name: &&VolumeName| {
        let mut specs = units.values().filter_map(Unit::spec);
        specs.any(|spec| spec.requirements.manages(name))
    };
    let sharers = volumes(job).iter().filter(is_managed).flat_map(|name| {
        units
            .iter()
            .filter(move |(_, unit)| volumes(unit).contains(name))
    });
    sharers.map(|(name, _)| name).collect()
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
