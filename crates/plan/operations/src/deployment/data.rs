//! The backups and restores of a deployment, which come before any service changes.
//!
//! The leader stops and loads the units. A volume's holder, the machine with its valid data,
//! carries out the other steps.
//!
//! The functions are called in every round of planning. They request the writes that are still
//! needed, and return true only when the records show the result. Desired states are ordered
//! `Inactive < Loaded < Launched`, so `min` never starts or loads a unit.

use model::DesiredState::{Inactive, Launched, Loaded};
use model::deployment::{DataTask, GroupState, StepOutcome, UnitBackup};
use model::{Phase, Rollout, UnitRecord};

use super::run::Run;
use crate::observe::failure;

impl Run<'_, '_> {
    /// Advances the first step that has not passed. Returns whether all steps had passed already.
    pub(super) fn pass_data_steps(&mut self) -> bool {
        let Some((index, step)) = self.deployment.open_step() else {
            return true;
        };
        let step = step.clone();
        let outcome = if let Some(backup) = step.task.backup() {
            // a failed restore stays due, because it is tried again; other steps have one attempt
            let has_failed_for_good = self.deployment.due_step().is_none();
            if has_failed_for_good {
                // with all groups skipped, the deployment ends without changing a service
                self.record_failure(failure(&backup.unit, step.describe()));
                self.deployment.groups.fill(GroupState::Skipped);
                self.deployment.phase = Phase::Running;
                return false;
            }
            if step.is_restore() {
                // keep the units stopped, because another client may start one meanwhile
                self.stop_all();
            }
            // the holder records the outcome, so the leader only notices if there is no holder
            self.missing_holder(backup).map(StepOutcome::Failed)
        } else {
            let is_done = match step.task {
                DataTask::Stop => self.stop_all() && self.end_rollouts(),
                DataTask::Load => self.load_all(),
                _ => false,
            };
            is_done.then_some(StepOutcome::Done(String::new()))
        };
        self.deployment.steps[index].outcome = outcome.or(step.outcome);
        false
    }

    /// Returns why no machine can carry out a step, but only after a failover has had time to
    /// finish.
    fn missing_holder(&mut self, UnitBackup { unit, volume, .. }: &UnitBackup) -> Option<String> {
        let holder = self
            .cluster
            .volumes
            .managed(volume)
            .map(|record| &record.machine);
        let problem = match holder.map(|id| (id.short(), self.cluster.machines.get(id))) {
            Some((_, Some(_))) => return None,
            Some((id, None)) => format!("machine {id} is offline; see \"fleetctl why {unit}\""),
            None => format!("no machine holds {volume}"),
        };
        self.observer.has_waited_for_holder(unit).then_some(problem)
    }

    /// Stops all units of the deployment. Returns whether none of them runs any more.
    fn stop_all(&mut self) -> bool {
        let mut is_complete = true;
        for planned in &self.layout.content.units {
            if let Some(unit) = self.cluster.units.get(&planned.name) {
                // unload a unit that a socket or a timer has started, because nothing else stops it
                let mut states = self.observer.states(&unit.name);
                let is_activated = unit.desired != Launched
                    && states.any(|(_, state)| {
                        state.current_state == Loaded && state.active_state().is_up()
                    });
                let limit = if is_activated { Inactive } else { Loaded };
                is_complete &= self.set_desired(unit, unit.desired.min(limit));
            }
            is_complete &= !self.observer.may_run(&planned.name);
        }
        is_complete
    }

    /// Ends the rollouts of a replaced deployment. Returns whether none can write a version any more.
    fn end_rollouts(&mut self) -> bool {
        let mut is_complete = true;
        let content = &self.layout.content;
        for (service, rollout) in &self.cluster.rollouts {
            let mut services = content
                .units
                .iter()
                .map(|unit| Rollout::service(&unit.name));
            if rollout.is_active_update() && services.any(|own| own == *service) {
                is_complete = false;
                if rollout.phase != Phase::Restoring {
                    self.withdraw_rollout(service, rollout);
                }
            }
        }
        is_complete
    }

    /// Loads the files of this deployment, and destroys the units that it removes. Returns whether
    /// the machines have carried that out.
    fn load_all(&mut self) -> bool {
        let mut is_complete = true;
        for planned in &self.layout.content.units {
            if !planned.exists_afterwards() {
                is_complete &= self.destroy(&planned.name);
            } else if let Some(unit) = self.cluster.units.get(&planned.name) {
                let mut record = UnitRecord::from(unit);
                record.desired = planned.state.min(Loaded);
                if record.hash != planned.hash {
                    record.replace_version(self.version(planned.hash));
                }
                is_complete &= self.update(unit, record)
                    && (unit.desired == Inactive || self.observer.has_reported(unit));
            }
        }
        is_complete
    }
}
