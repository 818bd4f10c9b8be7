//! Fenced units in the reconciler: expired leases, rollbacks of etcd, and claims.

use std::collections::BTreeSet;
use std::sync::Arc;

use fleet::DesiredState;
use systemd::Systemd;
use unitfile::UnitName;

use super::Reconciler;
use crate::failure::with_causes;
use crate::fence::StartedUnit;

impl<S: Systemd> Reconciler<S> {
    /// Checks in the background which of the running fenced units belong to this machine.
    pub(super) fn recover_fence(&mut self) {
        let started_units = self
            .units
            .iter()
            .filter(|(_, unit)| unit.phase.is_launched() || unit.is_up())
            .filter(|(name, _)| self.agent.files.fenced_file(name).is_some())
            .map(|(name, unit)| StartedUnit {
                name: name.clone(),
                is_up: unit.is_up(),
                assignment: self.schedule.assignments.get(name).cloned(),
            });
        let task =
            Arc::clone(&self.agent.fence).recover(started_units.collect(), self.result_sender());
        self.tasks.spawn(task);
    }

    /// After a rollback of etcd, other machines may have claims on units that run here, and the
    /// published states are old.
    pub(super) fn handle_rollback(&mut self) {
        let last_rollback = self.agent.registry.last_rollback();
        if self.handled_rollback != last_rollback {
            self.handled_rollback = last_rollback;
            self.recover_fence();
            self.agent.publisher.reset();
        }
    }

    /// Stops running units that this machine cannot claim.
    pub(super) fn stop_unclaimable(&mut self, names: Vec<UnitName>) {
        let is_idle = |name: &UnitName| {
            let unit = self.units.get(name);
            unit.is_some_and(|unit| !unit.operation.in_progress)
        };
        let units: Vec<UnitName> = names.into_iter().filter(is_idle).collect();
        if !units.is_empty() {
            tracing::warn!(
                ?units,
                "stopping fenced units that belong to another machine"
            );
            self.stop_units(units, BTreeSet::new());
        }
    }

    /// Marks the fenced units as not started after systemd has stopped them, so that they are
    /// started again if they still belong to this machine.
    pub(super) fn handle_lease_expiry(&mut self) {
        if !self.agent.fence.take_lease_expired() {
            return;
        }
        self.lease_expiries += 1;
        let mut stopped = Vec::new();
        for (name, unit) in &mut self.units {
            if unit.phase.is_launched() && self.agent.files.fenced_file(name).is_some() {
                tracing::warn!(unit = %name, "unit stopped: the machine's lease was not renewed in time");
                unit.lease_expired();
                stopped.push(name.clone());
            }
        }
        stopped
            .iter()
            .for_each(|name| self.remove_launch_mark(name));
        if let Err(error) = self.agent.files.remove_lease_expired_mark() {
            tracing::warn!(error = %with_causes(&error), "cannot remove mark of expired lease");
        }
        stopped.iter().for_each(|name| self.publish(name));
    }

    /// Marks a fenced unit as not started if the lease has expired since its start was requested.
    pub(super) fn check_lease_since_start(&mut self, name: &UnitName) {
        if let Some(unit) = self.units.get_mut(name)
            && unit.started_before_expiry(self.lease_expiries)
            && self.agent.files.fenced_file(name).is_some()
        {
            unit.lease_expired();
        }
    }

    /// Releases the claims on units that are down and must not start here. After a rollback of etcd, the
    /// next epoch decides that: a unit that starts here again needs its claim.
    pub(super) fn release_unused_claims(&mut self) {
        if !self.is_schedule_confirmed() {
            return;
        }
        for name in self.agent.fence.claimed() {
            let assignment = self.schedule.assignments.get(&name);
            let must_run =
                assignment.is_some_and(|assignment| assignment.desired == DesiredState::Launched);
            let unit = self.units.get(&name);
            let in_use = unit.is_some_and(|unit| unit.operation.in_progress || unit.is_up());
            if !must_run && !in_use {
                let fence = Arc::clone(&self.agent.fence);
                self.tasks
                    .spawn(async move { fence.release_claim(&name).await });
            }
        }
    }
}
