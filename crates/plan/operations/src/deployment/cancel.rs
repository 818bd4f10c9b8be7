//! Cancels a deployment: the services in progress roll back, and the later ones stay as they are.

use model::Phase;

use super::run::Run;
use crate::observe::failure;

impl Run<'_, '_> {
    /// The reason of the failure that a request to cancel the deployment causes.
    pub(super) fn cancellation(&self) -> Option<String> {
        let mut own = self
            .cluster
            .operations
            .values()
            .filter(|operation| *operation.id == *self.deployment.id);
        let reason = own.find_map(model::operation::Operation::cancel_request)?;
        Some(format!("cancelled, because {reason}"))
    }

    /// Carries out a request to cancel: records it as a failure, and rolls the unfinished groups
    /// back.
    pub(super) fn cancel_if_asked(&mut self) {
        let Some(reason) = self
            .cancellation()
            .filter(|_| self.deployment.may_be_cancelled())
        else {
            return;
        };
        let states = self.deployment.groups.iter().enumerate();
        let open = states.filter(|(_, state)| !state.has_ended() && !state.is_unsuccessful());
        let open = Vec::from_iter(open.map(|(group, _)| group));
        if open.is_empty() && self.deployment.phase != Phase::Preparing {
            return;
        }
        // a failure needs a unit: prefer one that is no template, and then one of an unfinished
        // group
        let units = open
            .iter()
            .flat_map(|group| self.layout.units(*group))
            .chain(&self.layout.content.units);
        if let Some(unit) = units.min_by_key(|unit| unit.name.is_template()) {
            self.record_failure(failure(&unit.name, reason));
        }
        self.deployment.phase = Phase::Running;
        for group in open {
            // groups with the same `tie` roll back together, so an earlier pass may have covered it
            if !self.deployment.groups[group].is_unsuccessful() {
                self.withdraw(self.layout.content.groups[group].tie);
            }
        }
    }
}
