//! What machines report about units, reduced to what matters for placement.
//!
//! Three kinds of trouble on its target may move a unit, and each has a set in the snapshot:
//!
//! - `failing_units`: it has reached `RescheduleAfter=`, or the machine cannot fetch its files.
//! - `failed_services`: it has failed, and the machine may lack a port or a *need*, such as a
//!   program or a user.
//! - `skipped_units`: systemd has not started it because of a `Condition...=`.
//!
//! A copy is *unassigned* if no record assigns it to its machine or orders its removal. It is
//! *lingering* if the unit has another target.

use std::collections::BTreeSet;

use model::{ActiveState, Activity, Cluster, DesiredState, MachineId, Readiness, UnitState};
use smallvec::SmallVec;

use super::units::{Report, Skip, WorkingCopy};
use super::{MachineKey, Snapshot, UnitKey};

/// What an update of a unit's reports has changed.
#[derive(Default)]
pub(crate) struct ReportChange {
    /// Machines have more or fewer unassigned copies of the unit.
    pub(crate) unassigned_copies: bool,
    /// Machines that can write all their unit files again.
    pub(crate) writable_machines: Vec<MachineKey>,
    /// Machines that no longer report the unit.
    pub(crate) former_reporters: Vec<MachineKey>,
}

/// The states of one unit, by machine.
struct States<'a>(SmallVec<[(MachineKey, &'a MachineId, &'a UnitState); 1]>);

impl<'a> States<'a> {
    fn on(&self, machine: MachineKey) -> Option<&'a UnitState> {
        let state = self.0.iter().find(|(key, ..)| *key == machine);
        state.map(|&(_, _, state)| state)
    }
}

impl Snapshot {
    /// Updates what machines report about a unit.
    pub(crate) fn update_reports(&mut self, cluster: &Cluster, unit: UnitKey) -> ReportChange {
        let published = cluster.unit_states.get(&self.units[unit].name);
        if published.is_none() && self.units[unit].reports.is_empty() {
            let is_settled = self.placement_of(unit).is_none();
            self.units.get_mut(unit).settled = is_settled;
            self.units.get_mut(unit).skipped = None;
            self.units.get_mut(unit).runs_job = false;
            return ReportChange::default();
        }
        let by_machine = published
            .into_iter()
            .flatten()
            .map(|(id, state)| (self.machines.find_or_add(id), id, state));
        let states = States(by_machine.collect());
        self.update_reasons_to_move(cluster, unit, &states);
        self.units.get_mut(unit).runs_job = self.is_job_reported_running(unit, &states);
        self.units.get_mut(unit).settled = self.is_reported_settled(unit, &states);
        let writable_machines = self.update_unwritable_units(cluster, unit, &states);
        let reports = self.reports_from(cluster, unit, &states);
        ReportChange {
            writable_machines,
            ..self.replace_reports(unit, reports)
        }
    }

    /// Updates the three sets of troubled units, and notes where the unit has run.
    fn update_reasons_to_move(&mut self, cluster: &Cluster, unit: UnitKey, states: &States<'_>) {
        let is_failing = self.is_failing(unit, states) || self.cannot_be_fetched(unit, states);
        set_membership(&mut self.failing_units, unit, is_failing);

        self.update_start_result(cluster, unit, states);

        let is_first_run = self.is_first_run(cluster, unit, states);
        set_membership(&mut self.first_runs, unit, is_first_run);
        let skipped = self.skipped_by(cluster, unit, states);
        set_membership(&mut self.skipped_units, unit, skipped.is_some());
        self.units.get_mut(unit).skipped = skipped;
    }

    fn is_job_reported_running(&self, unit: UnitKey, states: &States<'_>) -> bool {
        let requirements = self.units[unit].requirements();
        let is_job = requirements.is_some_and(|requirements| requirements.is_job);
        let mut all = states.0.iter();
        is_job && all.any(|(.., state)| state.active_state() == ActiveState::Activating)
    }

    /// Whether a unit [`has_settled`] on its target. True if it is global or not placed.
    fn is_reported_settled(&self, unit: UnitKey, states: &States<'_>) -> bool {
        let Some((target, desired)) = self.placement_of(unit) else {
            return true;
        };
        states
            .on(target)
            .is_some_and(|state| has_settled(state, desired))
    }

    /// The one machine that a unit is assigned to, and its desired state.
    fn placement_of(&self, unit: UnitKey) -> Option<(MachineKey, DesiredState)> {
        let unit = &self.units[unit];
        let runs_on_one = unit.spec.is_some() && !unit.is_global();
        let target = unit.assigned_target().filter(|_| runs_on_one)?;
        Some((target, unit.record.as_ref()?.desired))
    }

    fn reports_from(
        &self,
        cluster: &Cluster,
        unit: UnitKey,
        states: &States<'_>,
    ) -> SmallVec<[Report; 1]> {
        let entry = &self.units[unit];
        let target = self.placement_of(unit).map(|(target, _)| target);
        let failed_on_target = target
            .and_then(|target| states.on(target))
            .is_some_and(has_failed);
        // with `MoveOrder=start-first` the old copy runs on while the new one fails, which must not
        // hold up a drain
        let ignores_old_copies = entry.starts_first() && failed_on_target;
        let reports = states.0.iter().map(|&(machine, id, state)| Report {
            machine,
            unassigned_copy: state.current_state != DesiredState::Inactive
                && entry.assignment(machine).is_none()
                && !cluster.is_removal_ordered(id, &entry.name),
            lingering: target.is_some_and(|target| target != machine) && !ignores_old_copies,
        });
        let mut reports: SmallVec<[Report; 1]> = reports.collect();
        reports.sort_unstable_by_key(|report| report.machine);
        reports
    }

    /// Whether a unit with conditions has run on its target, and that has yet to be recorded. A run
    /// of an earlier version counts too, even if that version had no conditions.
    fn is_first_run(&self, cluster: &Cluster, unit: UnitKey, states: &States<'_>) -> bool {
        let Some((target, _)) = self.placement_of(unit) else {
            return false;
        };
        let unit = &self.units[unit];
        unit.requirements()
            .is_some_and(|requirements| requirements.has_conditions)
            && states.on(target).is_some_and(UnitState::has_run)
            && !cluster.has_run_on(&unit.name, &self.machines[target].id)
    }

    /// The target of a unit that should run, if it has skipped the unit and the unit may leave it. A
    /// unit stays where it has run, where it has its data (`Sticky=`), and beside its peers.
    fn skipped_by(&self, cluster: &Cluster, unit: UnitKey, states: &States<'_>) -> Option<Skip> {
        let (target, desired) = self.placement_of(unit)?;
        let unit = &self.units[unit];
        let state = states.on(target)?;
        let is_current = desired == DesiredState::Launched
            && state.current_state == DesiredState::Launched
            && unit.record.as_ref()?.hash == state.hash
            && !state.occupies_machine();
        let condition = state.unmet_condition()?;
        let is_bound = unit.is_sticky()
            || unit.has_peers()
            || cluster.has_run_on(&unit.name, &self.machines[target].id);
        (is_current && !is_bound).then(|| Skip {
            machine: target,
            condition: condition.to_owned(),
        })
    }

    /// Whether a unit has failed on its target as often as `RescheduleAfter=` allows.
    fn is_failing(&self, unit: UnitKey, states: &States<'_>) -> bool {
        let unit = &self.units[unit];
        let limit = unit
            .requirements()
            .filter(|requirements| !requirements.global)
            .and_then(|requirements| requirements.reschedule_after);
        let state = unit.assigned_target().and_then(|target| states.on(target));
        let (Some(limit), Some(state), Some(record)) = (limit, state, &unit.record) else {
            return false;
        };
        record.desired == DesiredState::Launched
            && state.hash == record.hash
            && state.failures >= limit
            && is_failed_or_unhealthy(state)
    }

    /// Notes where the present version works, and whether the unit is in `failed_services`. For a
    /// failed service, it also notes whether the failure persists, and where the unit has run.
    fn update_start_result(&mut self, cluster: &Cluster, unit: UnitKey, states: &States<'_>) {
        let has_failed = self.is_failed_service(unit, states);
        set_membership(&mut self.failed_services, unit, has_failed);
        let unit = self.units.get_mut(unit);
        let hash = unit.record.as_ref().map(|record| record.hash);
        let mut current = states
            .0
            .iter()
            .filter(|(.., state)| Some(state.hash) == hash);
        unit.works_on = current.find_map(|(machine, _, state)| {
            Some(WorkingCopy {
                machine: *machine,
                since: state.worked_at()?,
            })
        });
        let state = unit.target.and_then(|target| states.on(target));
        unit.keeps_failing = has_failed
            && state
                .is_some_and(|state| state.activity() == Activity::Failed || state.restarts > 1);
        let record = cluster.ran_on.get(&unit.name).filter(|_| has_failed);
        unit.ran_on = record
            .iter()
            .flat_map(|record| &record.machines)
            .cloned()
            .collect();
    }

    /// Whether a service with needs or ports has failed on its target, so that a move might help.
    ///
    /// A launched job does not count, because another machine would repeat the part that has run.
    /// The job of a timer counts: it is only loaded, so a move does not run it again.
    fn is_failed_service(&self, unit: UnitKey, states: &States<'_>) -> bool {
        let (Some((target, desired)), Some(requirements)) =
            (self.placement_of(unit), self.units[unit].requirements())
        else {
            return false;
        };
        let hash = self.units[unit].record.as_ref().map(|record| record.hash);
        let would_run_again = requirements.is_job && desired == DesiredState::Launched;
        let may_lack_something = !requirements.needs.is_empty() || !requirements.ports.is_empty();
        !would_run_again
            && may_lack_something
            && states.on(target).is_some_and(|state| {
                Some(state.hash) == hash
                    && matches!(state.activity(), Activity::Failed | Activity::Restarting)
            })
    }

    /// Whether the target of a unit cannot fetch its files, and no machine has loaded any version
    /// of the unit. Always false for a sticky unit, which waits for its machine.
    fn cannot_be_fetched(&self, unit: UnitKey, states: &States<'_>) -> bool {
        let state = self
            .placement_of(unit)
            .and_then(|(machine, ..)| states.on(machine));
        let mut all = states.0.iter();
        state.is_some_and(|state| state.fetch_failed)
            && all.all(|(.., state)| state.current_state == DesiredState::Inactive)
            && !self.units[unit].is_sticky()
    }

    pub(super) fn replace_reports(
        &mut self,
        unit: UnitKey,
        reports: SmallVec<[Report; 1]>,
    ) -> ReportChange {
        for report in &reports {
            self.machines.get_mut(report.machine).reports += 1;
        }
        let copies_before: Vec<MachineKey> = self.units[unit].unassigned_copies().collect();
        let previous = std::mem::replace(&mut self.units.get_mut(unit).reports, reports);
        for report in &previous {
            self.machines.get_mut(report.machine).reports -= 1;
        }
        let copies: Vec<MachineKey> = self.units[unit].unassigned_copies().collect();
        for &machine in copies_before.iter().chain(&copies) {
            self.update_recorded_units(unit, machine);
        }
        set_membership(&mut self.unassigned_units, unit, !copies.is_empty());
        let former_reporters = previous
            .iter()
            .map(|report| report.machine)
            .filter(|&machine| !self.units[unit].is_reported_by(machine));
        ReportChange {
            unassigned_copies: copies_before != copies,
            writable_machines: Vec::new(),
            former_reporters: former_reporters.collect(),
        }
    }

    /// Notes which machines cannot write a unit's file. Returns the machines that have no such unit
    /// any more.
    fn update_unwritable_units(
        &mut self,
        cluster: &Cluster,
        unit: UnitKey,
        states: &States<'_>,
    ) -> Vec<MachineKey> {
        let is_recorded = cluster.units.contains_key(&self.units[unit].name);
        let unwritable: BTreeSet<MachineKey> = states
            .0
            .iter()
            .filter(|(_, _, state)| state.unwritable && is_recorded)
            .map(|&(machine, ..)| machine)
            .collect();
        for &machine in &unwritable {
            let units = &mut self.machines.get_mut(machine).unwritable_units;
            units.insert(unit);
        }
        self.machines_with_unwritable_units.extend(&unwritable);
        let mut writable_machines = Vec::new();
        for machine in self.machines_with_unwritable_units.clone() {
            let units = &mut self.machines.get_mut(machine).unwritable_units;
            if !unwritable.contains(&machine) {
                units.remove(&unit);
            }
            if units.is_empty() {
                self.machines_with_unwritable_units.remove(&machine);
                writable_machines.push(machine);
            }
        }
        writable_machines
    }
}

fn set_membership(units: &mut BTreeSet<UnitKey>, unit: UnitKey, is_member: bool) {
    if is_member {
        units.insert(unit)
    } else {
        units.remove(&unit)
    };
}

/// Whether there is nothing to wait for: the unit has reached its desired state, or cannot. A unit that
/// systemd keeps restarting may never get a verdict from its health check.
fn has_settled(state: &UnitState, desired: DesiredState) -> bool {
    let is_reached = state.current_state >= desired && !state.starting && !state.awaits_readiness();
    has_failed(state) || (is_reached && !state.is_waiting_to_start())
}

fn has_failed(state: &UnitState) -> bool {
    let failed = state.readiness() == Readiness::Down || !state.problem.is_empty();
    failed && !state.is_waiting_to_start()
}

fn is_failed_or_unhealthy(state: &UnitState) -> bool {
    state.active_state() == ActiveState::Failed || state.activity() == Activity::Unhealthy
}
