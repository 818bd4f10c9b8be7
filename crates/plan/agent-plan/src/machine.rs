//! The planner of one machine, and what it tells about the units.
//!
//! The agent passes what it sees to `observe`, calls `plan`, and carries the actions out. It
//! publishes `report` for each unit of `take_changed`. The `needs_*` methods tell it which further
//! details to read from systemd.
//!
//! A machine boots *alone* if it cannot reach the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::spec::UnitNames;
use model::{ActiveState, Kind, Status, UnitSpec, UnitState};
use unitfile::{UnitName, UnitType};

use crate::begin::{begin, note_withdrawn};
use crate::check::Check;
use crate::decide::decide;
use crate::dependents::{cause_of_stop, note_stops};
use crate::follow::follow;
use crate::hold::hold_claims;
use crate::intent::{Basis, Intent, Intents};
use crate::observation::Observation;
use crate::observe::observe;
use crate::phase::Phase;
use crate::plan::Plan;
use crate::running_jobs::with_stop_dependencies;
use crate::state::State;
use crate::time::Time;
use crate::unit::Unit;
use crate::unit::attempt::Operation;
use crate::unit::launch::Crash;
use crate::version::{FileState, Version};
use crate::wait::Wait;

/// What a machine knows about its units. The same calls always lead to the same plans.
#[derive(Debug, Default)]
pub struct Machine {
    state: State,
}

impl Machine {
    /// Takes something that has happened, or that was read.
    pub fn observe(&mut self, observation: Observation, now: Time) {
        observe(&mut self.state, observation, now);
    }

    /// Returns what to do next. The caller must carry out all actions and report their results. No
    /// later plan repeats an action whose result is outstanding.
    pub fn plan(&mut self, intents: &Intents, now: Time) -> Plan {
        // Update the state, decide without changing it, and record the decisions in it. Claims come
        // last, because they depend on the actions that have just begun.
        follow(&mut self.state, intents, now.monotonic);
        self.state
            .site_ports
            .follow(&self.state.units, now.monotonic);
        let draft = decide(&self.state, now.monotonic);
        let (mut plan, topics, starts) = (draft.plan, draft.topics, draft.starts);
        let withdrawn = draft.withdrawn;
        self.state.inquiries.retain(&topics);
        note_withdrawn(&mut self.state, &withdrawn, now);
        begin(&mut self.state, &plan, &starts, now);
        note_stops(&mut self.state.units);
        hold_claims(&mut self.state, &mut plan, now.monotonic);
        plan
    }

    /// Returns the intents of a machine that has booted alone, from the versions of its last schedule.
    ///
    /// Global and sticky units can run nowhere else. All others may run on another machine by now, and
    /// wait for the cluster. So do fenced units, which need a claim.
    pub fn intents_alone(&self, saved: &[Arc<Version>]) -> Intents {
        let intent = |version: &Arc<Version>| {
            let name = &version.spec.names.record;
            let unit = self.state.units.get(name);
            let present = unit.and_then(|unit| unit.file.present_hash());
            let (hash, start_request) = (present.unwrap_or(version.hash), 0);
            let intent = if name.is_template() {
                Intent::Load(hash)
            } else if version.spec.runs_only_on_its_machine() {
                Intent::Run {
                    hash,
                    start_request,
                }
            } else {
                return None;
            };
            let was_started = unit.is_some_and(|unit| unit.phase.is_launched());
            (!was_started).then(|| (name.clone(), intent))
        };
        Intents {
            units: saved.iter().filter_map(intent).collect(),
            orders: BTreeMap::new(),
            basis: Basis::Alone,
        }
    }

    /// Returns when a machine that leaves stops waiting for its units.
    pub fn leave_deadline(&self) -> Option<Duration> {
        self.state.departure.map(|departure| departure.deadline)
    }

    /// Returns the units whose state may have changed since the previous call.
    pub fn take_changed(&mut self) -> BTreeSet<UnitName> {
        let mut changed = std::mem::take(&mut self.state.changed);
        if !changed.is_empty() {
            // add the elapsed timers of changed jobs, because `will_not_elapse` depends on the job
            let follows_job = |timer: &Unit| {
                timer.seen.has_elapsed()
                    && timer.timer_job().is_some_and(|job| changed.contains(job))
            };
            let timers = self
                .state
                .units
                .iter()
                .filter(|(_, unit)| follows_job(unit));
            let timers = Vec::from_iter(timers.map(|(name, _)| name.clone()));
            changed.extend(timers);
        }
        changed
    }

    /// Returns the state to publish; none if there is nothing to report.
    pub fn report(&self, name: &UnitName) -> Option<UnitState> {
        let unit = self.state.units.get(name)?;
        let mut state = unit.report()?;
        state.will_not_elapse = self.will_not_elapse(unit);
        state.paused = self.state.paused.contains(name) && state.active_state().is_up();
        self.state.claims.add_problem(name, &mut state);
        // there is nothing to say about a template, unless its file cannot be written
        (!name.is_template() || !state.problem.is_empty()).then_some(state)
    }

    /// Whether a timer has no next time, and gets none from a run of its job (`OnUnitInactiveSec=`).
    fn will_not_elapse(&self, timer: &Unit) -> bool {
        let is_about_to_run = |job: &Unit| {
            job.may_be_up() || (job.goal.intent.is_run() && job.phase != Phase::Launched)
        };
        timer.seen.has_elapsed()
            && timer.is_settled()
            && timer
                .timer_job()
                .is_some_and(|job| !self.is(job, is_about_to_run))
    }

    /// Returns how many starts were requested, for which systemd has not queued a job yet.
    pub fn waiting_starts(&self) -> usize {
        let is_waiting =
            |unit: &&Unit| matches!(unit.attempt.operation, Some(Operation::Start { .. }));
        self.state.units.values().filter(is_waiting).count()
    }

    /// Returns the health checks to run.
    pub fn checks(&self) -> impl Iterator<Item = Check<'_>> {
        self.state.units.values().filter_map(|unit| {
            let (run, ready_by) = unit.health.run()?;
            Some(Check {
                version: unit.file.version()?,
                options: unit.health_check()?,
                run,
                ready_by: unit.health.awaits_verdict().then_some(ready_by),
            })
        })
    }

    /// Returns the units that may have taken the port of a check. An answer from one of them does
    /// not pass the check.
    pub fn rivals(&self, check: &Check<'_>) -> Vec<UnitNames> {
        let specs = self.state.units.values().filter_map(Unit::spec);
        let rivals = specs.filter(|spec| check.has_rival(spec));
        rivals.map(|spec| spec.names.clone()).collect()
    }

    /// Whether the unit has crashed, and its next state has the reason.
    pub fn is_explaining_crash(&self, name: &UnitName) -> bool {
        self.is(name, |unit| {
            matches!(unit.launch.crash, Crash::Noticed | Crash::Searching)
        })
    }

    /// Whether anything of a unit is left on the machine, or is about to come.
    pub fn has(&self, name: &UnitName) -> bool {
        self.state.units.contains_key(name)
    }

    /// Whether the unit is active, starting or stopping, or may be.
    pub fn may_be_up(&self, name: &UnitName) -> bool {
        self.is(name, Unit::may_be_up)
    }

    /// Whether fleetd has started the unit, and does not know that it was stopped since.
    pub fn is_launched(&self, name: &UnitName) -> bool {
        self.is(name, |unit| unit.phase.is_launched())
    }

    /// Whether fleetd has started the unit, and leaves it alone at present.
    pub fn should_run(&self, name: &UnitName) -> bool {
        self.is(name, Unit::should_run)
    }

    /// Returns the machine's units that systemd starts together with these.
    pub fn started_with<'a>(
        &'a self,
        batch: impl Iterator<Item = &'a Version>,
    ) -> BTreeSet<UnitName> {
        let (mut found, mut open) = (BTreeSet::new(), Vec::from_iter(batch));
        while let Some(version) = open.pop() {
            for name in &version.spec.starts {
                let other = self.version(name).filter(|_| found.insert(name.clone()));
                open.extend(other.map(|other| &**other));
            }
        }
        found
    }

    /// Returns the machine's units that systemd stops together with these.
    pub fn stopped_with<'a>(&self, batch: impl Iterator<Item = &'a Version>) -> BTreeSet<UnitName> {
        let batch = BTreeSet::from_iter(batch.map(|version| &version.spec.names.record));
        let units = &self.state.units;
        let dependents = units.iter().filter(|(name, unit)| {
            unit.launch.stops_with.is_some()
                && with_stop_dependencies(units, name)
                    .iter()
                    .any(|needed| batch.contains(needed))
        });
        dependents.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the version that a unit has, or most likely has.
    pub fn version(&self, name: &UnitName) -> Option<&Arc<Version>> {
        self.state.units.get(name)?.file.version()
    }

    /// Returns the version that a unit is about to get.
    pub fn next_version(&self, name: &UnitName) -> Option<&Arc<Version>> {
        self.state.units.get(name)?.next_version.as_ref()
    }

    /// Whether the machine knows the versions of all its units. Until then, it may need whatever it
    /// has fetched earlier.
    pub fn knows_all_versions(&self) -> bool {
        let is_known = |unit: &Unit| {
            unit.goal.intent.hash().is_none()
                || unit.has_intended_file()
                || unit.next_version.is_some()
        };
        self.state.basis == Basis::Confirmed && self.state.units.values().all(is_known)
    }

    /// Returns the units that have files, with their versions.
    pub fn versions(&self) -> impl Iterator<Item = (&UnitName, &Arc<Version>)> {
        let units = self.state.units.iter();
        units.filter_map(|(name, unit)| Some((name, unit.file.version()?)))
    }

    /// Returns the units that keep running although the schedule does not mention them.
    pub fn orphans(&self) -> impl Iterator<Item = &UnitName> {
        let is_orphan = |unit: &Unit| {
            unit.goal.intent == Intent::Keep
                && !unit.phase.is_stopping()
                && !unit.attempt.is_changing()
        };
        let units = self.state.units.iter();
        units.filter_map(move |(name, unit)| is_orphan(unit).then_some(name))
    }

    /// Returns the units that are down, and that no other unit of the machine starts again.
    pub fn stopped_units(&self) -> impl Iterator<Item = &UnitName> {
        let units = &self.state.units;
        let triggers = units.values().filter(|unit| unit.may_be_up());
        let triggered: BTreeSet<&UnitName> = triggers
            .filter_map(|unit| unit.spec()?.kind.activated_unit())
            .collect();
        units.iter().filter_map(move |(name, unit)| {
            let is_down = !unit.may_be_up() && !unit.phase.is_stopping();
            (is_down && !name.is_template() && !triggered.contains(name)).then_some(name)
        })
    }

    /// Returns the units that need their addresses at present.
    pub fn address_users(&self) -> BTreeSet<UnitName> {
        let users = self.state.units.iter();
        let users = users.filter(|(name, unit)| unit.needs_addresses() && !name.is_template());
        users.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the units that have volumes, or will have with their next version.
    pub fn volume_users(&self) -> Vec<crate::VolumeUser> {
        crate::volumes::users(&self.state)
    }

    /// Returns the units that must start if the machine boots alone, and their templates.
    ///
    /// A machine that is alone cannot ask for other copies, so it only repeats a start that it has
    /// made with the cluster. Until then, a unit has no version here, and keeps the one that was
    /// saved earlier, if any. For example, a sticky unit that is moved here must not start while
    /// its previous machine still runs it. Neither must a unit with which systemd would start it.
    pub fn units_to_start_alone(&self) -> BTreeMap<UnitName, Option<Arc<Version>>> {
        let present = |unit: &Unit| match &unit.file {
            FileState::Present(version) => Some(Arc::clone(version)),
            FileState::Absent | FileState::Uncertain(_) => None,
        };
        let elsewhere = self.waiting_with_starters(|wait| matches!(wait, Wait::RunsOn(_)));
        let in_doubt = self.waiting_with_starters(|wait| matches!(wait, Wait::OthersUnknown(_)));
        let mut found = BTreeMap::new();
        for (name, unit) in &self.state.units {
            if !unit.goal.intent.is_run() || elsewhere.contains(name) {
                continue;
            }
            let version = present(unit);
            if version
                .as_ref()
                .is_some_and(|version| !version.spec.runs_only_on_its_machine())
            {
                continue;
            }
            for reference in version
                .iter()
                .flat_map(|version| &version.spec.requirements.templates)
            {
                let template = self.state.units.get_key_value(&reference.template);
                found.extend(template.map(|(name, unit)| (name.clone(), present(unit))));
            }
            let has_started = unit.phase.is_launched() && !in_doubt.contains(name);
            found.insert(name.clone(), version.filter(|_| has_started));
        }
        found
    }

    /// Returns the units with such a wait, and all units with which systemd would start a sticky
    /// one of them.
    fn waiting_with_starters(&self, is_meant: impl Fn(&Wait) -> bool) -> BTreeSet<&UnitName> {
        let units = &self.state.units;
        let waiting = units
            .iter()
            .filter(|(_, unit)| unit.wait.as_ref().is_some_and(&is_meant));
        let mut found = BTreeSet::from_iter(waiting.clone().map(|(name, _)| name));
        let specs = waiting.filter_map(|(_, unit)| unit.spec());
        let mut open = Vec::from_iter(specs.filter(|spec| spec.requirements.sticky));
        while let Some(started) = open.pop() {
            for (name, unit) in units {
                if let Some(spec) = unit.spec()
                    && spec.starts.contains(&started.names.systemd)
                    && found.insert(name)
                {
                    open.push(spec);
                }
            }
        }
        found
    }

    /// Returns the units for whose return others wait. Report their status after each change in systemd.
    pub fn awaited_dependencies(&self) -> BTreeSet<UnitName> {
        let units = self.state.units.values();
        units
            .filter_map(Unit::awaited_dependency)
            .cloned()
            .collect()
    }

    /// Returns the units that were last seen up, although the stop of their dependency has ended.
    /// Report their status before the next plan, which takes a unit that is still up as unaffected.
    pub fn dependents_of_ended_stops(&self) -> BTreeSet<UnitName> {
        let units = &self.state.units;
        let dependents = units.iter().filter(|(name, unit)| {
            unit.launch.stops_with.is_some()
                && unit.may_be_up()
                && cause_of_stop(units, name).is_none()
        });
        dependents.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the dependency whose stop by fleetd has left a service failed. The caller resets the
    /// failure, and reports that the service was stopped together with the dependency.
    pub fn cause_of_failed_stop(&self, name: &UnitName, status: &Status) -> Option<&UnitName> {
        let unit = self.state.units.get(name)?;
        let has_failed = !status.starting && status.active_state() == ActiveState::Failed;
        let cause = unit.launch.stops_with.as_ref();
        cause.filter(|_| has_failed && unit.should_run())
    }

    /// Whether to ask systemd if a service has failed in the stop of a dependency, which an administrator
    /// may have ordered. The caller then acts as for [`Self::cause_of_failed_stop`].
    pub fn needs_failed_stop_cause(&self, name: &UnitName, status: &Status) -> bool {
        let has_failed = !status.starting && status.active_state() == ActiveState::Failed;
        // an interrupted run of a job must count as failed
        let is_service = |spec: &UnitSpec| spec.kind != Kind::Job { remains: false };
        has_failed
            && name.unit_type() == UnitType::Service
            && self.is(name, |unit| {
                unit.should_run() && unit.may_be_up() && unit.spec().is_some_and(is_service)
            })
    }

    /// Whether the [`Reading`](crate::Reading) of this new status needs the ending of the run.
    pub fn needs_ending(&self, name: &UnitName, status: &Status) -> bool {
        let has_ended = !status.starting && status.active_state() == ActiveState::Inactive;
        has_ended
            && self.is(name, |unit| {
                unit.should_run() && unit.launch.ending.is_none()
            })
    }

    /// Whether the [`Reading`](crate::Reading) of a unit that has changed needs the time at which its
    /// state began: systemd may have restarted a unit that is active as before. During a start, that
    /// counts as a failure instead.
    pub fn needs_state_time(&self, name: &UnitName, status: &Status) -> bool {
        let active = ActiveState::Active;
        let was_active =
            |unit: &Unit| unit.seen.state() == Some(active) && unit.phase != Phase::Starting;
        status.active_state() == active && self.is(name, was_active)
    }

    /// Whether to report how often systemd has restarted a unit whose status was just read.
    pub fn needs_restarts(&self, name: &UnitName) -> bool {
        let is_up = |unit: &Unit| unit.seen.state().is_some_and(ActiveState::is_up);
        name.unit_type() == UnitType::Service
            && self.is(name, |unit| unit.phase == Phase::Launched && is_up(unit))
    }

    /// Whether to report that a unit whose status was just read has
    /// [crashed while starting](crate::UnitEvent::CrashedWhileStarting).
    pub fn needs_start_result(&self, name: &UnitName) -> bool {
        name.unit_type() == UnitType::Service
            && self.is(name, |unit| {
                unit.should_run()
                    && unit.launch.crash == Crash::None
                    && unit
                        .seen
                        .status
                        .as_ref()
                        .is_some_and(Status::is_in_start_post)
            })
    }

    fn is(&self, name: &UnitName, predicate: impl Fn(&Unit) -> bool) -> bool {
        self.state.units.get(name).is_some_and(predicate)
    }
}
