//! Derives the steps for all units and starts them.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use systemd::Systemd;
use unitfile::UnitName;

use super::triggers::triggered_units;
use super::{Reconciler, endings};
use crate::failure::with_causes;
use crate::file_batch::FileBatch;
use crate::lifecycle::{self, Phase, Scheduled, Step};
use crate::start_gate::StartGate;
use crate::task_result::TaskResult;
use crate::unit::ManagedUnit;

/// The steps of one reconciliation. A unit that must be stopped first gets its other steps in a
/// later one, when it is down.
#[derive(Debug, Default)]
struct DueSteps {
    stops: Vec<UnitName>,
    /// Those of `stops` that stay on the machine, and that their socket or path unit may start again.
    triggered: BTreeSet<UnitName>,
    batch: FileBatch,
}

impl<S: Systemd> Reconciler<S> {
    pub(super) fn start_steps(&mut self) {
        let mut due = self.due_steps();
        if endings::start_dependents_with(&mut self.units, &due.batch.starts) {
            due = self.due_steps();
        }
        let DueSteps {
            mut stops,
            triggered,
            batch,
        } = due;
        self.finishing_jobs
            .let_finish(&mut stops, &self.units, &self.schedule, &self.agent.files);
        if stops.is_empty() && batch.is_empty() {
            return;
        }
        // if etcd is restored to a state before these steps while fleetd is down, the next agent
        // must notice it
        if let Err(error) = self.agent.revision_file.save(&self.agent.registry) {
            tracing::warn!(error = %with_causes(&error), "cannot save the revision of etcd");
        }
        if !stops.is_empty() {
            self.stop_units(stops, triggered);
        }
        if !self.changing_files && !batch.is_empty() {
            self.change_files(batch);
        }
    }

    fn due_steps(&self) -> DueSteps {
        let mut due = DueSteps::default();
        if self.lease_overdue || self.is_schedule_outdated() {
            // the schedule may belong to another machine by now, or to one with the same id
            return due;
        }
        let confirmed = self.is_schedule_confirmed();
        // it reads files, so only units with steps ask for it
        let triggered =
            LazyCell::new(|| triggered_units(&self.units, &self.schedule, &self.agent.files));
        for (name, unit) in &self.units {
            let scheduled = self.scheduled(name);
            let steps_if =
                |triggered| lifecycle::steps(scheduled, &unit.to_local_unit(triggered), confirmed);
            let steps = steps_if(false);
            if steps.is_empty() {
                continue;
            }
            // after a failed attempt, it is unknown which file the unit has
            let was_loaded = unit.file.is_some() || unit.operation.problem().is_some();
            let is_triggered = was_loaded
                && matches!(scheduled, Scheduled::Assigned(_))
                && triggered.contains(name);
            let steps = if is_triggered { steps_if(true) } else { steps };
            if steps.first() == Some(&Step::Stop) {
                due.stops.push(name.clone());
                due.triggered.extend(is_triggered.then(|| name.clone()));
                continue;
            }
            let needs_restart = |step: &Step| match step {
                Step::WriteFile(_) => is_triggered,
                // systemd would let a start wait for `RestartSec=`
                Step::Start => unit.is_restarting(),
                Step::Stop | Step::RemoveFile => false,
            };
            if steps.iter().any(needs_restart) {
                due.batch.restarts.insert(name.clone());
            }
            for step in steps {
                match step {
                    Step::Stop => {} // only ever the first step
                    Step::RemoveFile => due.batch.removals.push(name.clone()),
                    Step::WriteFile(hash) => drop(due.batch.writes.insert(name.clone(), hash)),
                    Step::Start => {
                        let assignment = self.schedule.assignments.get(name).cloned();
                        let start = assignment.map(|assignment| (name.clone(), assignment));
                        due.batch.starts.extend(start);
                    }
                }
            }
        }
        due
    }

    /// Returns what the schedule says about a unit.
    fn scheduled(&self, name: &UnitName) -> Scheduled<'_> {
        match self.schedule.assignments.get(name) {
            Some(assignment) => Scheduled::Assigned(assignment),
            None if self.handovers.is_waiting(name) => Scheduled::HandedOver,
            // a unit that fails while it is stopped may need the template
            None if name.is_template() && self.is_removing_units() => Scheduled::Unknown,
            None if self.schedule.removals.contains_key(name) => Scheduled::Removed,
            None => Scheduled::Unknown,
        }
    }

    fn is_removing_units(&self) -> bool {
        let mut removed = self.schedule.removals.keys();
        removed.any(|name| {
            let unit = self.units.get(name);
            !name.is_template() && unit.is_some_and(|unit| unit.file.is_some())
        })
    }

    pub(super) fn stop_units(&mut self, names: Vec<UnitName>, triggered: BTreeSet<UnitName>) {
        for name in &names {
            self.begin_operation(name);
            if let Some(unit) = self.units.get_mut(name) {
                unit.stop_requested();
            }
        }
        let (agent, results) = (Arc::clone(&self.agent), self.result_sender());
        self.tasks.spawn(async move {
            let report = |name, result| drop(results.send(TaskResult::Stopped(name, result)));
            agent.jobs().stop_units(names, &triggered, report).await;
        });
    }

    fn change_files(&mut self, mut batch: FileBatch) {
        batch.start_gate = self.start_gate();
        let changed_files = batch.removals.iter().chain(batch.writes.keys());
        let names: Vec<UnitName> = changed_files.chain(batch.starts.keys()).cloned().collect();
        names.iter().for_each(|name| self.begin_operation(name));
        self.changing_files = true;
        let (agent, results) = (Arc::clone(&self.agent), self.result_sender());
        let starts = batch.starts.keys().cloned().collect();
        self.tasks.spawn(async move {
            let batch = batch.apply(&agent).await;
            drop(results.send(TaskResult::FilesPrepared { batch, starts }));
        });
    }

    fn start_gate(&self) -> StartGate {
        let removals = &self.schedule.removals;
        let stopping_units = self
            .units
            .iter()
            .filter(|(name, unit)| unit.is_up() && removals.contains_key(*name))
            .map(|(name, _)| name.clone());
        let is_stopping = |unit: &ManagedUnit| matches!(unit.phase, Phase::Stopping { .. });
        let replaced_units = self.units.iter().filter(|(name, unit)| {
            is_stopping(unit) && unit.is_up() && !removals.contains_key(*name)
        });
        let idle_units = self
            .units
            .iter()
            .filter(|(name, unit)| !unit.is_up() && !removals.contains_key(*name));
        StartGate {
            machine: Some(self.memberships.borrow().machine.id.clone()),
            stopping_units: stopping_units.collect(),
            replaced_units: replaced_units.map(|(name, _)| name.clone()).collect(),
            idle_units: idle_units.map(|(name, _)| name.clone()).collect(),
        }
    }

    pub(super) fn start_unit(&mut self, name: UnitName) {
        if let Some(unit) = self.units.get_mut(&name) {
            unit.start_requested(self.lease_expiries);
        }
        let (agent, results) = (Arc::clone(&self.agent), self.result_sender());
        self.tasks
            .spawn(async move { agent.jobs().start_unit(name, results).await });
    }

    fn begin_operation(&mut self, name: &UnitName) {
        let assignment = self.schedule.assignments.get(name);
        let unit = self.units.entry(name.clone()).or_default();
        unit.operation.begin(assignment);
    }
}
