//! Acquires and releases the claims that the planner names, and tells it which ones the machine has.
//!
//! A claim is a record that reserves a fenced unit or an address for one machine. The claim on an
//! address has the name of that address's service.

use std::sync::Arc;

use agent_plan::{Claim, Failure, Hold, Observation, Subject, Wait};
use model::Assignment;
use model::address::address_of_service;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::AbortHandle;
use unitfile::UnitName;

use super::Driver;
use crate::agent::Agent;
use crate::task_result::TaskResult;

/// The task that acquires a claim. For an address, it keeps running after it has reported the
/// result (see [`acquire`]). The next action on the claim aborts it.
pub(super) struct ClaimTask {
    task: AbortHandle,
    logged_problem: Option<String>,
}

impl Driver {
    pub(super) fn observe_claims(&mut self) {
        let held = self.agent.claims.held().into_iter();
        let held = held.map(|(name, confirmed)| {
            let problem = address_of_service(&name).and_then(|ip| self.agent.addresses.problem(ip));
            // a fenced unit that is down gets its token back by acquiring the claim again
            let confirmed = confirmed.filter(|claim| {
                matches!(claim.subject, Subject::Address { .. })
                    || self.machine.may_be_up(&name)
                    || self.agent.files.has_token(&name)
            });
            (name, Hold { confirmed, problem })
        });
        let held = held.collect();
        self.observe(Observation::Claims(held));
    }

    pub(super) fn start_acquiring(&mut self, claim: Claim, assignment: Option<Assignment>) {
        let (name, agent) = (claim.name.clone(), Arc::clone(&self.agent));
        let logged_problem = self.end_claim_task(&name);
        let is_running = self.machine.may_be_up(&claim.unit);
        let task = acquire(agent, claim, assignment, is_running, self.result_sender());
        let task = ClaimTask {
            task: self.tasks.spawn(Box::pin(task)),
            logged_problem,
        };
        self.claim_tasks.insert(name, task);
    }

    pub(super) fn start_releasing(&mut self, name: UnitName) {
        self.end_claim_task(&name);
        self.run(|agent| async move {
            match address_of_service(&name) {
                Some(ip) => agent.addresses.release(ip).await,
                None => agent.fence.release(&name).await,
            }
            TaskResult::Observed(vec![Observation::Released(name)])
        });
    }

    /// Aborts the task of a claim, and returns the problem that was last logged for it.
    fn end_claim_task(&mut self, name: &UnitName) -> Option<String> {
        let earlier = self.claim_tasks.remove(name)?;
        earlier.task.abort();
        earlier.logged_problem
    }

    /// Logs each reason once, although the attempts are repeated.
    pub(super) fn log_claim(&mut self, claim: &UnitName, result: &Result<(), Failure>) {
        let Some(task) = self.claim_tasks.get_mut(claim) else {
            return;
        };
        let problem = result.as_ref().err().map(|failure| failure.problem.clone());
        if std::mem::replace(&mut task.logged_problem, problem.clone()) == problem {
            return;
        }
        match result.as_ref().map_err(Failure::wait) {
            Ok(()) => {}
            Err(Some(Wait::Address(..))) => tracing::info!(%claim, problem, "claim waits"),
            Err(_) => tracing::warn!(%claim, problem, "cannot acquire claim"),
        }
    }
}

/// Tries once to acquire a claim, and reports the result. For an address, the task continues: it
/// renews the grant that lets this machine keep the address, or waits until another machine has
/// released its claim.
async fn acquire(
    agent: Arc<Agent>,
    claim: Claim,
    assignment: Option<Assignment>,
    is_running: bool,
    results: UnboundedSender<TaskResult>,
) {
    let (name, assignment) = (&claim.name, assignment.as_ref());
    // ignore a failure: the driver may have ended
    let send = |observations| drop(results.send(TaskResult::Observed(observations)));
    let Subject::Address { address, .. } = &claim.subject else {
        // A fenced unit gets here if it may be running without a confirmed claim, or if systemd
        // starts it on demand. The claim before a start by fleetd is acquired in `file_batch`.
        let could_start = is_running || agent.files.has_token(name);
        let result = agent.fence.acquire(&claim, assignment, is_running).await;
        if result.is_ok() && !could_start {
            // starts without the token may have used up the unit's start limit; a failure of this
            // call only delays the next start
            let _ = agent.systemd.reset_failed(name).await;
        }
        return send(vec![Observation::Acquired(name.clone(), result)]);
    };
    let result = agent.addresses.acquire(&claim, assignment).await;
    send(vec![Observation::Acquired(name.clone(), result.clone())]);
    match (
        result.as_ref().map_err(Failure::wait),
        agent.claims.membership(),
    ) {
        (Ok(()), _) => {
            // an empty result makes the driver read the claims and plan again
            let wake = || send(Vec::new());
            agent.addresses.serve(address.ip(), wake).await;
            wake();
        }
        (Err(Some(Wait::Address(..))), Ok(membership)) => {
            membership.wait_until_unclaimed(name).await;
            send(vec![Observation::Unclaimed(name.clone())]);
        }
        _ => {}
    }
}
