//! Takes the machines of a reboot through their steps, one machine at a time.
//!
//! A machine's *turn* has four steps. `Checking` waits until the cluster can lose the machine.
//! `Draining` moves its units away. `Rebooting` runs a job on it, and waits for a new boot ID.
//! `Returning` restores its previous cordon, and waits until its units are back.

use std::time::Duration;

use disruption_budget::{Cause, DisruptionBudget, Wait};
use model::event::{Event, EventKind};
use model::maintenance::{Displaced, Reboot, RebootStep, Turn};
use model::operation::Edit;
use model::{
    ActiveState, Activity, Cluster, Cordon, DesiredState, MachineId, UnitSpec, UnitState,
    format_time_span,
};
use unitfile::UnitName;

use super::displaced::{arriving_unit, remember};
use super::reboot_job;
use scheduler::{Explainer, PlanContext};

/// How long the store may take to count a machine that has just returned.
const CHECK_LIMIT: Duration = Duration::from_secs(60);

/// Why a step is not complete.
enum Obstacle {
    /// What it waits for.
    Wait(String),
    /// A unit of the machine may not stop yet.
    Budget(Wait),
    Failure(String),
}

/// The turn of a machine while its next step is planned.
struct Planning<'a> {
    cluster: &'a Cluster,
    context: &'a PlanContext,
    machine: &'a MachineId,
    reboot: Reboot,
    turn: Turn,
    /// The records to write.
    edit: Edit,
}

pub(super) fn plan(
    cluster: &Cluster,
    context: &PlanContext,
    can_lose_machine: &dyn Fn() -> bool,
) -> Option<Edit> {
    let edit = Planning::new(cluster, context)?.advance(can_lose_machine);
    (edit.reboot != cluster.reboot).then_some(edit)
}

/// Ends a reboot that restored records show as in progress.
pub(super) fn abandon(cluster: &Cluster, context: &PlanContext) -> Option<Edit> {
    let mut planning = Planning::new(cluster, context)?;
    planning.fail("the cluster's records were restored".to_owned());
    planning.edit.reboot = Some(planning.reboot);
    Some(planning.edit)
}

impl<'a> Planning<'a> {
    /// None if no reboot is in progress.
    fn new(cluster: &'a Cluster, context: &'a PlanContext) -> Option<Self> {
        let stored = cluster.reboot.as_ref()?;
        let first_step = || Turn {
            since: context.now,
            ..Turn::default()
        };
        Some(Planning {
            cluster,
            context,
            machine: stored.machine()?,
            reboot: stored.clone(),
            turn: stored.turn.clone().unwrap_or_else(first_step),
            edit: Edit::default(),
        })
    }

    fn advance(mut self, can_lose_machine: &dyn Fn() -> bool) -> Edit {
        let limit = match self.turn.step {
            RebootStep::Checking => CHECK_LIMIT,
            _ => self.reboot.timeout,
        };
        match self.is_step_complete(can_lose_machine) {
            Ok(()) => self.take_next_step(),
            Err(Obstacle::Failure(reason)) => self.fail(reason),
            Err(Obstacle::Wait(awaited)) => self.keep_waiting(awaited, limit, ""),
            Err(Obstacle::Budget(wait)) => {
                let remedy = match wait {
                    Wait::JobRunning { .. } => "",
                    _ => "; \"fleetctl reboot --force\" does not wait",
                };
                self.keep_waiting(wait.to_string(), limit, remedy);
            }
        }
        self.edit.reboot = Some(self.reboot);
        self.edit
    }

    fn is_step_complete(&self, can_lose_machine: &dyn Fn() -> bool) -> Result<(), Obstacle> {
        if let Some(user) = &self.reboot.cancelled_by {
            return Err(Obstacle::Failure(format!("cancelled by {user}")));
        }
        if self.reboot.is_machine_removed {
            let reason = "the machine was removed from the cluster".to_owned();
            return Err(Obstacle::Failure(reason));
        }
        match self.turn.step {
            RebootStep::Checking => self.check(can_lose_machine),
            // ask again, because another machine may have failed during the drain
            RebootStep::Draining => self.is_drained().and_then(|()| has_spare(can_lose_machine)),
            RebootStep::Rebooting => self.has_rebooted(),
            RebootStep::Returning => self.have_units_returned(),
        }
    }

    /// Records what the step waits for, or fails the reboot at the limit.
    fn keep_waiting(&mut self, awaited: String, limit: Duration, remedy: &str) {
        if self.context.now >= self.turn.since.saturating_add(limit) {
            let limit = format_time_span(limit.as_secs());
            return self.fail(format!("waited {limit} for {awaited}{remedy}"));
        }
        let turn = self.turn.clone();
        self.reboot.turn = Some(Turn { awaited, ..turn });
    }

    /// Checks that the machine's turn may begin.
    fn check(&self, can_lose_machine: &dyn Fn() -> bool) -> Result<(), Obstacle> {
        if self
            .cluster
            .machines
            .get(self.machine)
            .is_none_or(|machine| machine.leaving)
        {
            return wait("the machine to be online");
        }
        has_spare(can_lose_machine)?;
        // check the disruption budget first, so that no unit moves for a reboot that would have to
        // give up
        let stalled = self.may_stop(Cause::Drain).err().filter(Wait::is_stalled);
        stalled.map_or(Ok(()), |wait| Err(Obstacle::Budget(wait)))
    }

    /// Checks that all movable units run elsewhere, and that the remaining ones may stop.
    fn is_drained(&self) -> Result<(), Obstacle> {
        self.are_units_running()?;
        let stays = |unit: &UnitName| self.is_assigned_here(unit);
        if let Some(unit) = self
            .turn
            .units
            .iter()
            .find(|unit| !stays(unit) && self.state_here(unit).is_some())
        {
            return wait(format!("{unit} to stop"));
        }
        let explainer = Explainer::new(self.cluster, self.context);
        let blocked = explainer.drain_blocked(self.machine);
        let mut waits = explainer.drain_waits(self.cluster, self.machine);
        let targets = self.cluster.targets.iter();
        let movable: Vec<&UnitName> = targets
            .filter(|(unit, at)| *at == self.machine && !blocked.contains_key(*unit))
            .map(|(unit, _)| unit)
            .collect();
        if let Some(unit) = movable.iter().find(|unit| !waits.contains_key(**unit)) {
            return wait(format!("{unit} to move"));
        }
        if let Some(wait) = movable.first().and_then(|unit| waits.remove(*unit)) {
            return Err(Obstacle::Budget(wait));
        }
        // the remaining units cannot move, and stop with the machine
        let waited = self.context.now.saturating_sub(self.turn.since);
        self.may_stop(Cause::Reboot { waited })
            .map_err(Obstacle::Budget)
    }

    /// Asks the disruption budget about all units of the machine.
    fn may_stop(&self, cause: Cause<'_>) -> Result<(), Wait> {
        let assigned = self
            .cluster
            .schedule
            .get(self.machine)
            .into_iter()
            .flatten();
        let units = Vec::from_iter(assigned.map(|(unit, _)| unit));
        DisruptionBudget::new(self.cluster).may_stop(self.machine, &units, cause)
    }

    fn has_rebooted(&self) -> Result<(), Obstacle> {
        let job = self.job_state();
        match self.cluster.machines.get(self.machine) {
            Some(machine) if machine.boot_id != self.turn.boot_id => Ok(()),
            Some(machine) if !machine.leaving => match job.map(|state| (state.activity(), state)) {
                Some((Activity::Failed, state)) => {
                    Err(Obstacle::Failure(reboot_job::failure(reason(state))))
                }
                Some((Activity::Finished, _)) => wait("the machine to shut down"),
                _ if self.reboot.command.is_empty() => wait("the machine to shut down"),
                _ => wait("the command to end"),
            },
            _ => wait("the machine to boot"),
        }
    }

    fn have_units_returned(&self) -> Result<(), Obstacle> {
        self.are_units_running()?;
        if let Some(unit) = arriving_unit(self.cluster, self.machine) {
            self.wait_for_start(unit)
        } else if self.cluster.displaced.contains_key(self.machine) {
            wait("its units to return")
        } else {
            Ok(())
        }
    }

    /// Whether the units that the machine was running run again, wherever they are now.
    fn are_units_running(&self) -> Result<(), Obstacle> {
        let mut starting = None;
        for name in &self.turn.units {
            let unit = self.cluster.units.get(name);
            let Some(unit) = unit.filter(|unit| unit.desired == DesiredState::Launched) else {
                continue;
            };
            let target = self.cluster.targets.get(name);
            let machine = if unit.is_global(target.is_some()) {
                // skip a global unit that has left this machine, as when it follows another unit
                if !self.is_assigned_here(name) {
                    continue;
                }
                Some(self.machine)
            } else {
                target
            };
            let state =
                machine.and_then(|machine| self.cluster.unit_states.get(name)?.get(machine));
            match state.map(|state| (state.activity(), state)) {
                Some((Activity::Running | Activity::Finished, _)) => {}
                Some((Activity::Failed, state)) => {
                    let reason = format!("{name} has failed: {}", reason(state));
                    return Err(Obstacle::Failure(reason));
                }
                _ => starting = starting.or(Some(name)),
            }
        }
        starting.map_or(Ok(()), |unit| self.wait_for_start(unit))
    }

    /// Says what the start of a unit waits for. A timer or path unit starts on its next machine
    /// only after the present run of its job.
    fn wait_for_start(&self, unit: &UnitName) -> Result<(), Obstacle> {
        let running_job = || {
            let file = &self
                .cluster
                .files
                .get(&self.cluster.units.get(unit)?.hash)?
                .file;
            let job = UnitSpec::new(unit, file).kind.activated_unit()?.clone();
            let mut states = self.cluster.unit_states.get(&job)?.values();
            states
                .any(|state| state.active_state() == ActiveState::Activating)
                .then_some(job)
        };
        match running_job() {
            Some(job) => wait(format!("the job {job} to end, before {unit} starts")),
            None => wait(format!("{unit} to start")),
        }
    }

    /// Ends the present step. Each arm makes the writes with which the following step begins.
    fn take_next_step(&mut self) {
        let (cluster, machine, now) = (self.cluster, self.machine, self.context.now);
        let mut turn = self.turn.clone();
        turn.step = match turn.step {
            RebootStep::Checking => {
                let assigned = cluster.schedule.get(machine).into_iter().flatten();
                let is_running =
                    |unit: &&UnitName| self.state_here(unit).is_some_and(UnitState::is_ready);
                turn.units = assigned
                    .map(|(unit, _)| unit)
                    .filter(is_running)
                    .cloned()
                    .collect();
                // save the cordon and the placements, which are restored after the boot
                turn.cordon = cluster.cordons.get(machine).cloned();
                remember(&mut self.edit, cluster, machine, now);
                let units_at_a_time = 1;
                self.cordon(Some(units_at_a_time));
                self.record(
                    EventKind::RebootStarted,
                    format!("by {}", self.reboot.author),
                );
                RebootStep::Draining
            }
            RebootStep::Draining => {
                let registration = cluster.machines.get(machine);
                turn.boot_id = registration
                    .map(|machine| machine.boot_id.clone())
                    .unwrap_or_default();
                let Some((name, file)) =
                    reboot_job::name().zip(reboot_job::file(&self.reboot, machine))
                else {
                    return self.fail("the command does not fit into a unit file".to_owned());
                };
                self.edit.units.insert(name, Some(file));
                RebootStep::Rebooting
            }
            RebootStep::Rebooting => {
                self.destroy_job();
                self.edit
                    .cordons
                    .insert(machine.clone(), turn.cordon.clone());
                if let Some(record) = cluster.displaced.get(machine).cloned() {
                    let record = Displaced {
                        returns: true,
                        since: now,
                        ..record
                    };
                    self.edit.displaced.insert(machine.clone(), Some(record));
                }
                RebootStep::Returning
            }
            RebootStep::Returning => {
                self.reboot.done += 1;
                self.reboot.turn = None;
                let (done, all) = (self.reboot.done, self.reboot.machines.len());
                return self.record(EventKind::RebootFinished, format!("{done} of {all}"));
            }
        };
        self.reboot.turn = Some(Turn {
            since: now,
            awaited: String::new(),
            ..turn
        });
    }

    /// Ends the reboot. A machine that is draining or rebooting stays cordoned, and no further unit
    /// moves.
    fn fail(&mut self, reason: String) {
        let is_cordoned = matches!(self.turn.step, RebootStep::Draining | RebootStep::Rebooting);
        if is_cordoned && !self.reboot.is_machine_removed {
            self.cordon(None);
        }
        if self.cluster.displaced.contains_key(self.machine) {
            self.edit.displaced.insert(self.machine.clone(), None);
        }
        // keep a failed job, so that its journal can be read
        if self.job_state().map(UnitState::activity) != Some(Activity::Failed) {
            self.destroy_job();
        }
        self.record(EventKind::RebootFailed, reason.clone());
        (self.reboot.turn, self.reboot.failure) = (None, Some(reason));
    }

    /// Cordons the machine, and with `drain` also drains it. Units that cannot move then wait for
    /// the machine to return.
    fn cordon(&mut self, drain: Option<u32>) {
        let cordon = Cordon {
            reason: format!("reboot by {}", self.reboot.author),
            drain,
            drain_sticky: false,
            grace: drain.map_or(Duration::ZERO, |_| self.reboot.timeout),
            deadline: None,
        };
        self.edit.cordons.insert(self.machine.clone(), Some(cordon));
    }

    /// The state of this reboot's job. A state with another hash is left over from an earlier
    /// reboot, and is ignored.
    fn job_state(&self) -> Option<&UnitState> {
        let job = reboot_job::name()?;
        let hash = self.cluster.units.get(&job)?.hash;
        self.state_here(&job).filter(|state| state.hash == hash)
    }

    fn destroy_job(&mut self) {
        let job = reboot_job::name().filter(|job| self.cluster.units.contains_key(job));
        self.edit.units.extend(job.map(|job| (job, None)));
    }

    fn record(&mut self, kind: EventKind, reason: String) {
        let event = Event::new(kind).on_machine(self.machine);
        self.edit.events.push(event.with_reason(reason));
    }

    fn is_assigned_here(&self, unit: &UnitName) -> bool {
        let schedule = self.cluster.schedule.get(self.machine);
        schedule.is_some_and(|units| units.contains_key(unit))
    }

    fn state_here(&self, unit: &UnitName) -> Option<&UnitState> {
        self.cluster.unit_states.get(unit)?.get(self.machine)
    }
}

/// Checks that the store keeps its quorum without the machine.
fn has_spare(can_lose_machine: &dyn Fn() -> bool) -> Result<(), Obstacle> {
    if can_lose_machine() {
        return Ok(());
    }
    wait("the cluster to be able to lose a machine; see \"fleetctl cluster status\"")
}

fn wait(awaited: impl Into<String>) -> Result<(), Obstacle> {
    Err(Obstacle::Wait(awaited.into()))
}

/// Why a unit has failed, as far as its machine has said.
fn reason(state: &UnitState) -> &str {
    let known = [&state.problem, &state.crash]
        .into_iter()
        .find(|text| !text.is_empty());
    known.map_or("see its journal", String::as_str)
}
