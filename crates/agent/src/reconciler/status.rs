//! Follows the status of units in systemd, and publishes it.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet::UnitState;
use systemd::{ChangedUnits, Status, Systemd};
use tokio::time::Instant;
use unitfile::UnitName;

use super::{Reconciler, addresses, crashes, endings};
use crate::event_queue::Cause;
use crate::failure::with_causes;
use crate::unit::ManagedUnit;

/// Shortest time between two status checks. Changes in between are checked together.
const STATUS_INTERVAL: Duration = Duration::from_millis(15);

impl<S: Systemd> Reconciler<S> {
    /// Reads the status of changed units. Returns whether one of them came up or went down.
    pub(super) async fn check_status(&mut self, mut changed: ChangedUnits) -> bool {
        let address_users = addresses::users(&changed.names, &self.agent.files);
        changed.names.extend(address_users);
        // systemd was reloaded, as after the installation of a package
        let may_find_missing_units = changed.all && self.end_pauses_for_missing_units();
        let has_file = |name: &UnitName| {
            let unit = self.units.get(name);
            unit.is_some_and(|unit| unit.file.is_some())
        };
        let candidates: Vec<&UnitName> = if changed.all {
            self.units.keys().collect()
        } else {
            changed.names.iter().collect()
        };
        let names: Vec<UnitName> = candidates
            .into_iter()
            .filter(|name| has_file(name))
            .cloned()
            .collect();
        if names.is_empty() {
            return self.restart_dependents().await || may_find_missing_units;
        }
        let status = self.agent.read_status(&names).await;
        let (systemd, files) = (self.agent.systemd(), &self.agent.files);
        self.agent.runs.observe(systemd, files, &names).await;
        let restarted = status.iter().filter(|(name, status)| {
            let unit = self.units.get(*name);
            changed.names.contains(*name) && unit.is_some_and(|unit| unit.may_be_restarted(status))
        });
        let restarted = restarted.map(|(name, status)| (name.clone(), status.clone()));
        self.read_state_times(&restarted.collect()).await;
        let (systemd, files) = (self.agent.systemd(), &self.agent.files);
        endings::read_endings(&mut self.units, systemd, files, &status).await;
        let mut any_changed = self.observe(status);
        for name in crashes::count_restarts(&mut self.units, self.agent.systemd(), &names).await {
            self.explain_failure(&name);
            self.publish(&name);
        }
        any_changed |= self.restart_dependents().await;
        self.next_status_check = Instant::now() + STATUS_INTERVAL;
        any_changed || may_find_missing_units
    }

    /// Prepares the start of units whose dependencies are back. Returns whether there are any.
    pub(super) async fn restart_dependents(&mut self) -> bool {
        let awaited = endings::awaited_dependencies(&self.units);
        let status = self.agent.read_status(&awaited).await;
        !status.is_empty()
            && endings::restart_dependents(&mut self.units, &self.agent.files, status)
    }

    /// Lets the next status check start the dependents of a unit that has stayed up, unless fleetd
    /// still tries to stop it. systemd reports no change when fleetd ends its attempts.
    pub(super) fn check_dependents_of(&self, name: &UnitName) {
        if self.units.get(name).is_some_and(ManagedUnit::is_up) {
            self.agent.systemd.changes().push(name.clone());
        }
    }

    /// Searches the journal for the reason if a unit has crashed for the first time since its start.
    pub(super) fn explain_failure(&mut self, name: &UnitName) {
        let unit = self.units.get_mut(name);
        if let Some(unit) = unit.filter(|unit| unit.may_have_crashed() && unit.has_crashed()) {
            crashes::explain(name.clone(), unit, &self.agent.systemd, &mut self.tasks);
        }
    }

    /// Makes the next attempt possible for all units that need another one. Returns whether there
    /// are any.
    pub(super) fn end_pauses_for_missing_units(&mut self) -> bool {
        let mut any_missing = false;
        for unit in self.units.values_mut() {
            any_missing |= unit.operation.end_pause_for_missing_unit();
        }
        any_missing
    }

    /// Finds out since when units have their states, where the agent has not seen the beginning.
    pub(super) async fn read_state_times(&mut self, status: &BTreeMap<UnitName, Status>) {
        for (name, time) in self.agent.read_state_times(status).await {
            if let Some(unit) = self.units.get_mut(&name) {
                unit.state_began(time);
            }
        }
    }

    /// Records the status of units. Returns whether one of them came up or went down.
    pub(super) fn observe(&mut self, status: BTreeMap<UnitName, Status>) -> bool {
        let mut any_changed = false;
        for (name, status) in status {
            if let Some(unit) = self.units.get_mut(&name) {
                any_changed |= unit.observe(status);
            }
            self.count_failure(&name);
            self.explain_failure(&name);
            let unit = self.units.get(&name);
            if !unit.is_some_and(ManagedUnit::is_down_during_operation) {
                self.publish(&name);
            }
        }
        any_changed
    }

    /// Counts the failures of units that systemd has given up, and prepares restarts that are due
    /// (`RescheduleAfter=`).
    pub(super) fn handle_failed_units(&mut self) {
        let now = Instant::now();
        let is_affected = |unit: &ManagedUnit| {
            unit.has_uncounted_failure() || unit.restart_backoff.restart_at().is_some()
        };
        let affected: Vec<UnitName> = self
            .units
            .iter()
            .filter(|(_, unit)| is_affected(unit))
            .map(|(name, _)| name.clone())
            .collect();
        for name in affected {
            if let Some(unit) = self.units.get_mut(&name) {
                unit.restart_if_due(now);
            }
            if self.count_failure(&name) {
                self.publish(&name);
            }
        }
    }

    /// Counts the failure of a unit, unless it was counted. Returns whether there was one to count.
    pub(super) fn count_failure(&mut self, name: &UnitName) -> bool {
        let unit = self.units.get_mut(name);
        let Some(unit) = unit.filter(|unit| unit.has_uncounted_failure()) else {
            return false;
        };
        let limit = self.agent.files.requirements(name).reschedule_after;
        unit.restart_backoff.count_failure(Instant::now(), limit);
        true
    }

    /// Completes stops whose end systemd could not report.
    pub(super) fn complete_unreported_stops(&mut self) {
        let mut stopped = Vec::new();
        for (name, unit) in &mut self.units {
            if unit.complete_unreported_stop() {
                stopped.push(name.clone());
            }
        }
        for name in stopped {
            self.remove_launch_mark(&name);
            self.publish(&name);
        }
    }

    pub(super) fn remove_launch_mark(&self, name: &UnitName) {
        if let Err(error) = self.agent.files.remove_launch_mark(name) {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot remove launch mark");
        }
    }

    /// Publishes the state of a unit, if it has changed.
    pub(super) fn publish(&self, name: &UnitName) {
        let assignment = self.schedule.assignments.get(name);
        let unit = self.units.get(name);
        // there is nothing to say about a template, unless its file cannot be written
        let is_reported = |state: &UnitState| !name.is_template() || !state.problem.is_empty();
        let state = unit.and_then(|unit| unit.report(assignment));
        let mut state = state.filter(is_reported);
        if let Some(state) = state.as_mut().filter(|state| state.problem.is_empty()) {
            self.agent.addresses.problems.add_to(name, state);
        }
        let is_down = !unit.is_some_and(ManagedUnit::is_up);
        let cause = if is_down && self.agent.fence.is_stopped_by_timer(name) {
            Cause::Known("the machine's lease was not renewed in time (Fence=)")
        } else if unit.is_some_and(|unit| unit.crash_monitor.is_unexplained()) {
            Cause::Pending
        } else {
            Cause::InState
        };
        self.agent.publisher.set_state(name, state, cause);
    }
}
