//! Finds out which running fenced units belong to this machine, after the agent has started, the
//! machine has rejoined, or etcd was rolled back.

use std::sync::Arc;

use agent_plan::{Failure, FailureKind, UnitEvent, Version};
use model::Assignment;
use model::address::address_of_service;
use systemd::Systemd;
use tokio::sync::mpsc;
use unitfile::UnitName;

use super::Fence;
use crate::failure::with_causes;
use crate::fence::claim_backoff;
use crate::task_result::TaskResult;

/// A fenced unit that fleetd has started on this machine.
#[derive(Debug)]
pub(crate) struct StartedUnit {
    pub(crate) version: Arc<Version>,
    pub(crate) is_up: bool,
    pub(crate) assignment: Option<Assignment>,
}

impl<S: Systemd> Fence<S> {
    /// Claims the running units where possible, and reports those that belong to another machine.
    /// Repeats that until etcd answers.
    pub(crate) async fn recover(
        self: Arc<Self>,
        started_units: Vec<StartedUnit>,
        results: mpsc::UnboundedSender<TaskResult>,
    ) {
        let mut backoff = claim_backoff();
        loop {
            match self.find_unclaimable(&started_units).await {
                Ok(unclaimable) => {
                    let lost = unclaimable.into_iter().map(|it| (it, UnitEvent::ClaimLost));
                    return drop(results.send(TaskResult::of_units(lost)));
                }
                Err(failure) => {
                    let problem = failure.problem;
                    tracing::warn!(problem, "cannot recover claims of fenced units yet");
                    self.registry.back_off(&mut backoff).await;
                }
            }
        }
    }

    /// Returns the running units that this machine cannot claim.
    async fn find_unclaimable(
        &self,
        started_units: &[StartedUnit],
    ) -> Result<Vec<UnitName>, Failure> {
        let _change = self.change.lock().await;
        let claims = self
            .membership()?
            .claims()
            .await
            .map_err(|error| Failure::transient(with_causes(&error)))?;
        {
            let mut state = self.lock();
            let units = claims.into_keys();
            state.claimed = units
                .filter(|unit| address_of_service(unit).is_none())
                .collect();
            state.releasing.clear();
        }
        let mut unclaimable = Vec::new();
        if started_units.is_empty() && !self.has_claims() {
            return Ok(unclaimable);
        }
        self.arm_lease_timer().await?;
        for unit in started_units.iter().filter(|unit| unit.is_up) {
            if !self.keep_claim(unit).await? {
                unclaimable.push(unit.version.spec.names.record.clone());
            }
        }
        Ok(unclaimable)
    }

    /// Makes sure that this machine has a claim on a running unit. Returns false if it cannot have
    /// one.
    async fn keep_claim(&self, unit: &StartedUnit) -> Result<bool, Failure> {
        let (name, file) = (&unit.version.spec.names.record, &*unit.version.file);
        if self.lock().claimed.contains(name) {
            return Ok(true);
        }
        // a machine with a token has had the claim, and may replace a malformed one
        let renew = self.files.has_token(name);
        match self
            .claim(name, file, unit.assignment.as_ref(), renew)
            .await
        {
            Ok(token) => {
                self.files.write_token(name, file, token)?;
                Ok(true)
            }
            Err(failure) => match failure.kind {
                FailureKind::Waiting(_) | FailureKind::Permanent => Ok(false),
                _ => Err(failure),
            },
        }
    }
}
