//! The stage `admit`: stops that follow from a changed record wait until the disruption budget
//! admits them.
//!
//! A machine stops a unit only because of its schedule, so this covers every request and every client.
//! A unit that waits keeps its machine and its assignment. Rollouts, moves and drains have asked the
//! disruption budget before.
//!
//! Earlier stages, such as `retain`, call `admit_eviction` while the placements are still
//! incomplete. `admit_restarts` runs after all moves.

use disruption_budget::{Cause, DisruptionBudget, Wait};
use model::graph::reachable;
use model::{Assignment, DesiredState, Readiness, Refusal, Rollout, UnitState, UpdateAction, Verb};
use unitfile::UnitName;

use crate::pass::Pass;
use crate::snapshot::{MachineKey, UnitKey};

impl Pass<'_> {
    /// Holds back the new versions and the restarts that the disruption budget does not admit yet.
    pub(crate) fn admit_restarts(&mut self) {
        let mut restarts = Vec::new();
        for &unit in &self.work.units {
            for machine in self.placements.machines_of(unit) {
                restarts.extend(
                    self.restart_cause(unit, machine)
                        .map(|cause| (unit, machine, cause)),
                );
            }
        }
        let (units, machines) = (&self.snapshot.units, &self.snapshot.machines);
        // restart the units that are not ready first: they lose nothing, and the others then wait
        // for them
        restarts.sort_by_cached_key(|&(unit, machine, _)| {
            let (name, id) = (&units[unit].name, &machines[machine].id);
            let state = self
                .cluster
                .unit_states
                .get(name)
                .and_then(|states| states.get(id));
            (state.is_some_and(UnitState::is_ready), name, id)
        });
        for (unit, machine, cause) in restarts {
            self.admit(unit, machine, cause);
        }
    }

    /// Whether a unit that may not stay on a machine leaves it now. The eviction waits for the
    /// disruption budget only if its reason is a rule of the operator, not if the machine is unable
    /// to run the unit.
    pub(crate) fn admit_eviction(
        &mut self,
        unit: UnitKey,
        machine: MachineKey,
        reason: &Refusal,
    ) -> bool {
        let is_planned = matches!(
            reason,
            Refusal::MachineIdMismatch(_)
                | Refusal::MissingMetadata(_)
                | Refusal::ConstraintUnmet(_)
                | Refusal::Conflict(_)
                | Refusal::Replaced(_)
                | Refusal::MissingPeer(_)
        );
        !is_planned || self.admit(unit, machine, Cause::Eviction)
    }

    /// What a machine should do for a unit that is placed there, as far as the disruption budget
    /// has admitted it.
    pub(crate) fn admitted_assignment(
        &self,
        unit: UnitKey,
        machine: MachineKey,
    ) -> Option<Assignment> {
        let present = self.snapshot.units[unit].assignment(machine);
        if self.waits.contains_key(&(machine, unit)) {
            return present.cloned();
        }
        let mut next = self.assignment(unit, machine)?;
        // hold the unit back while a unit that it replaces waits to stop: it may need that unit's
        // port or memory
        let mut waiting = self.waits.range((machine, 0)..=(machine, UnitKey::MAX));
        let replaces_waiting_unit =
            waiting.any(|(&(_, other), _)| self.snapshot.replaces(unit, other));
        let is_yet_to_launch =
            present.is_none_or(|assignment| assignment.desired != DesiredState::Launched);
        if replaces_waiting_unit && is_yet_to_launch {
            next.desired = DesiredState::Loaded;
        }
        Some(next)
    }

    /// Returns why the next assignment would restart a unit; none if it would not.
    fn restart_cause(&self, unit: UnitKey, machine: MachineKey) -> Option<Cause<'static>> {
        let present = self.snapshot.units[unit].assignment(machine)?;
        let next = self.admitted_assignment(unit, machine)?;
        if next.order != present.order
            && next.order.is_some_and(|order| order.verb == Verb::Restart)
        {
            return Some(Cause::Restart);
        }
        let file = |hash| Some(&*self.cluster.files.get(&hash)?.file);
        let restarts = next.hash != present.hash
            && UpdateAction::between(file(present.hash)?, file(next.hash)?)
                == UpdateAction::Restart;
        restarts.then_some(Cause::Update)
    }

    /// Returns whether a unit may stop now. If not, records in `waits` what it waits for.
    fn admit(&mut self, unit: UnitKey, machine: MachineKey, cause: Cause<'static>) -> bool {
        let Some(wait) = self.wait_for_budget(unit, machine, cause) else {
            return true;
        };
        self.waits.insert((machine, unit), (cause, wait));
        false
    }

    /// Whether a stop must ask the disruption budget. It need not if a rollout has asked already,
    /// an operator stops the unit, or the machine is lost or leaving.
    fn must_ask_budget(&self, unit: UnitKey, machine: MachineKey) -> bool {
        let (units, host) = (&self.snapshot.units, &self.snapshot.machines[machine]);
        if self.ignores_budget || !host.is_member() || host.is_leaving() {
            return false;
        }
        let Some(present) = units[unit].assignment(machine) else {
            return false;
        };
        let Some(next) = self.assignment(unit, machine) else {
            return false;
        };
        let rollout = self
            .cluster
            .rollouts
            .get(&Rollout::service(&units[unit].name));
        // a rollout passes on either an order or a new file
        let is_step_of_rollout = rollout.is_some_and(|rollout| {
            let target = rollout.target_on(&units[unit].name, &host.id);
            let on_trial = target.filter(|target| target.state.is_on_trial());
            on_trial.is_some_and(|target| match rollout.order {
                Some(_) => next.order != present.order,
                None => next.hash != present.hash && next.hash == target.current,
            })
        });
        let is_stopped_by_operator = next.desired < present.desired;
        !is_step_of_rollout && !is_stopped_by_operator
    }

    /// Returns what a stop must wait for. `None` if the unit may stop now.
    fn wait_for_budget(
        &mut self,
        unit: UnitKey,
        machine: MachineKey,
        cause: Cause<'_>,
    ) -> Option<Wait> {
        if !self.must_ask_budget(unit, machine) {
            return None;
        }
        let snapshot = self.snapshot;
        let (units, host) = (&snapshot.units, &snapshot.machines[machine]);
        // an eviction also stops the units that follow this one or share its volumes
        let group = match cause {
            Cause::Eviction => reachable([unit], |unit| {
                let others = host.recorded_units.iter().copied();
                others
                    .filter(move |&other| snapshot.follows(other, unit))
                    .chain(snapshot.sharers(unit))
            }),
            _ => [unit].into(),
        };
        // Count the units that this plan has moved as starting. Leave a unit without a machine to
        // its records, because `retain` may not have come to it yet.
        let moved = |name: &UnitName| {
            let unit = units
                .find(name.as_str())
                .filter(|&key| !units[key].is_global())?;
            let machine = self.placements.machine_of(unit)?;
            (units[unit].target != Some(machine)).then_some(Readiness::Starting)
        };
        let names = Vec::from_iter(group.into_iter().map(|key| &units[key].name));
        self.turns
            .admit(
                DisruptionBudget::with_plan(self.cluster, &moved),
                &host.id,
                &names,
                cause,
            )
            .err()
    }
}
