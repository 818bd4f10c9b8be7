//! Holds back the start of units that must not run beside a unit that is still stopping.
//!
//! The schedule says where units must run, not whether the machines have caught up. Before a start,
//! the agent checks three things: that another machine no longer runs the same unit, that no
//! conflicting unit is left on this machine, and that no unit which the start would start as well is
//! being stopped. The same must hold for the units that systemd starts together with it
//! (`Requires=`, `Wants=`), and for the job of a timer or path unit.

use std::collections::{BTreeMap, BTreeSet};

use fleet::{MachineId, Requirements, glob};
use registry::Registry;
use unitfile::{UnitName, UnitType};

use crate::failure::{Failure, with_causes};
use crate::unit_files::UnitFiles;

/// What may still run although the schedule has removed it.
#[derive(Debug, Default)]
pub(crate) struct StartGate {
    /// This machine; none if no unit is started.
    pub(crate) machine: Option<MachineId>,
    /// Units that are up on this machine and must be removed.
    pub(crate) stopping_units: Vec<UnitName>,
    /// Units that are being stopped on this machine and stay on it, for example because they get
    /// another file.
    pub(crate) replaced_units: BTreeSet<UnitName>,
    /// Units that are on this machine and down.
    pub(crate) idle_units: BTreeSet<UnitName>,
}

impl StartGate {
    /// Returns the units that must not start yet, with the reason. `starts` has the requirements of
    /// all units to start.
    pub(crate) async fn blockers(
        &self,
        files: &UnitFiles,
        registry: &Registry,
        starts: &BTreeMap<UnitName, Requirements>,
    ) -> BTreeMap<UnitName, Failure> {
        let stopping_units: Vec<(&UnitName, Requirements)> = self
            .stopping_units
            .iter()
            .map(|name| (name, files.requirements(name)))
            .collect();
        let started_together: BTreeMap<&UnitName, BTreeSet<UnitName>> = starts
            .keys()
            .map(|name| (name, self.started_together(files, name)))
            .collect();
        let others = started_together.values().flatten();
        let others = others.filter(|name| !starts.contains_key(*name));
        let others: BTreeMap<UnitName, Requirements> = others
            .map(|name| (name.clone(), files.requirements(name)))
            .collect();
        let mut blockers = BTreeMap::new();
        let mut may_run_elsewhere = Vec::new();
        for (name, requirements) in starts.iter().chain(&others) {
            let conflicting = stopping_units.iter().find(|(other, other_requirements)| {
                conflicts_with(requirements, other) || conflicts_with(other_requirements, name)
            });
            if let Some((other, _)) = conflicting {
                let problem = format!("{other} is still stopping on this machine (Conflicts=)");
                blockers.insert(name.clone(), Failure::waiting(problem));
            } else if let Some(other) = self.replaced_dependency(files, name) {
                // the start would cancel the stop
                let problem = format!("{other}, which it depends on, is still stopping");
                blockers.insert(name.clone(), Failure::waiting(problem));
            } else if waits_for_other_machines(requirements) {
                may_run_elsewhere.push(name.clone());
            }
        }
        if let Some(machine) = &self.machine {
            blockers.extend(running_elsewhere(registry, machine, may_run_elsewhere).await);
        }
        let mut waiting = BTreeMap::new();
        for (name, units) in started_together {
            let mut blocked = units
                .iter()
                .filter_map(|unit| Some((unit, blockers.get(unit)?)));
            if let Some((unit, Failure { problem, .. })) = blocked.next() {
                let problem = format!("{unit}, which it depends on, waits: {problem}");
                waiting.insert(name.clone(), Failure::waiting(problem));
            }
        }
        waiting.extend(blockers);
        waiting.retain(|name, _| starts.contains_key(name));
        waiting
    }

    /// Returns the units that are down and that systemd starts together with a unit.
    fn started_together(&self, files: &UnitFiles, name: &UnitName) -> BTreeSet<UnitName> {
        let mut found = BTreeSet::new();
        let mut open = vec![name.clone()];
        // a timer must not start a job that is still finishing its run on another machine
        if matches!(name.unit_type(), UnitType::Timer | UnitType::Path) {
            let job = files.activated_unit(name);
            found.extend(job.filter(|job| self.idle_units.contains(job)));
        }
        while let Some(unit) = open.pop() {
            for dependency in files.dependencies(&unit) {
                let is_idle = dependency != *name && self.idle_units.contains(&dependency);
                if is_idle && found.insert(dependency.clone()) {
                    open.push(dependency);
                }
            }
        }
        found
    }

    /// Returns a unit that systemd would start together with this one although it is being stopped.
    fn replaced_dependency(&self, files: &UnitFiles, name: &UnitName) -> Option<UnitName> {
        if self.replaced_units.is_empty() {
            return None;
        }
        let mut dependencies = files.dependencies(name).into_iter();
        dependencies.find(|unit| self.replaced_units.contains(unit))
    }
}

/// Whether a unit starts only when no other machine reports it as running. A fenced unit waits for
/// its claim instead, but a job's claim may be released before its run is recorded.
fn waits_for_other_machines(requirements: &Requirements) -> bool {
    let has_claim_only = requirements.fence && !requirements.is_job;
    !(requirements.global || requirements.start_first || has_claim_only)
}

/// Returns the units that another machine reports as running.
async fn running_elsewhere(
    registry: &Registry,
    this_machine: &MachineId,
    units: Vec<UnitName>,
) -> BTreeMap<UnitName, Failure> {
    let states = match registry.unit_states(&units).await {
        Ok(states) => states,
        Err(error) => {
            // without etcd no unit is moved either
            tracing::debug!(error = %with_causes(&error), "cannot check whether units run elsewhere");
            return BTreeMap::new();
        }
    };
    let blocker = |unit: UnitName| {
        let mut states = states.get(&unit)?.iter();
        let (other, _) =
            states.find(|(machine, state)| *machine != this_machine && state.occupies_machine())?;
        let problem = format!("still running on machine {other:.8}");
        Some((unit, Failure::waiting(problem)))
    };
    units.into_iter().filter_map(blocker).collect()
}

fn conflicts_with(requirements: &Requirements, unit: &UnitName) -> bool {
    let mut patterns = requirements.conflicts.iter();
    patterns.any(|pattern| glob::matches(pattern, unit.as_str()))
}
