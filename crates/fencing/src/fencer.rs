//! The loop of a machine that has a fence agent.
//!
//! All such machines compete for a lost machine's [`FenceLock`]. The winner runs its agent. After a
//! failure it pauses, so that the others have their turns.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fleet::{Cluster, MachineId};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use registry::{Error, FenceLock, Membership, Registry};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::candidates::{RECORDS, candidates, has_lost_claims};
use crate::{FenceAgent, FenceError};

/// Interval between two reads of the records while a lost machine has claims.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause before each check whether a lost machine answers.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// How long a lost machine has to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after the agent has failed for a machine.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// After a rollback of the records, live machines may need this time to register again.
const ROLLBACK_PAUSE: Duration = Duration::from_secs(60);

/// Switches off the lost machines that fenced units wait for.
#[derive(Clone)]
pub struct Fencer {
    /// The cluster's records.
    pub registry: Registry,
    /// This machine's membership; `None` while it has none.
    pub memberships: watch::Receiver<Option<Membership>>,
    /// The program that switches machines off.
    pub agent: Arc<FenceAgent>,
}

impl Fencer {
    /// Runs until the future is dropped, which kills running agents.
    pub async fn run(self) -> Result<(), Infallible> {
        let mut losses = self.registry.watch_losses();
        let (mut attempts, mut in_progress) = (FuturesUnordered::new(), BTreeSet::new());
        let mut is_polling = true;
        loop {
            let next_records = async {
                tokio::select! {
                    () = losses.changed() => {}
                    () = sleep(CHECK_INTERVAL), if is_polling => {}
                }
                self.registry.snapshot(&RECORDS).await.ok()
            };
            let cluster = tokio::select! {
                cluster = next_records => cluster,
                Some(machine) = attempts.next() => {
                    in_progress.remove(&machine);
                    None
                }
            };
            is_polling = cluster.as_ref().is_none_or(has_lost_claims);
            for machine in cluster.as_ref().map(candidates).unwrap_or_default() {
                if in_progress.insert(machine.clone()) {
                    attempts.push(self.attempt(machine.clone()));
                }
            }
        }
    }

    async fn attempt(&self, machine: MachineId) -> MachineId {
        if let Err(error) = Box::pin(self.fence(&machine)).await {
            tracing::warn!(%machine, %error, "cannot fence a lost machine yet");
        }
        machine
    }

    async fn fence(&self, machine: &MachineId) -> Result<(), Error> {
        self.registry.wait_until_unlocked(machine).await;
        if self.may_be_alive(machine).await {
            return Ok(());
        }
        let Some(membership) = self.memberships.borrow().clone() else {
            return Ok(());
        };
        let Some(lock) = membership.lock_for_fencing(machine).await? else {
            return Ok(());
        };
        // the previous holder of the lock may have succeeded
        let cluster = self.registry.snapshot(&RECORDS).await?;
        if !candidates(&cluster).contains(machine) {
            return lock.release().await;
        }
        self.power_off(&membership, machine, &cluster, lock).await
    }

    async fn may_be_alive(&self, machine: &MachineId) -> bool {
        sleep(PROBE_PAUSE).await;
        let responds = match &self.agent.cluster {
            Some(cluster) => cluster.is_powered_on(machine, CONNECT_TIMEOUT).await,
            None => false,
        };
        responds
            || self
                .registry
                .last_rollback()
                .is_some_and(|it| it.elapsed() < ROLLBACK_PAUSE)
    }

    async fn power_off(
        &self,
        membership: &Membership,
        machine: &MachineId,
        cluster: &Cluster,
        lock: FenceLock,
    ) -> Result<(), Error> {
        tracing::warn!(%machine, "switching a lost machine off");
        let result = tokio::select! {
            biased;
            () = lock.hold() => Err(FenceError::LockLost),
            result = self.agent.power_off(machine) => result,
            () = async { while !self.may_be_alive(machine).await {} } => Err(FenceError::Alive),
        };
        let this_machine = membership.machine.id.short();
        match result {
            Ok(()) => {
                tracing::info!(%machine, "switched a lost machine off");
                let reason = format!("switched off by machine {this_machine}");
                self.registry
                    .release_claims_of(machine, cluster, &reason)
                    .await?;
                lock.release().await
            }
            Err(error) => {
                tracing::error!(%machine, %error, "cannot switch a lost machine off");
                let reason = format!("on machine {this_machine}: {error}");
                let reported = membership.report_fence_failure(machine, &reason).await;
                let released = lock.release().await;
                sleep(RETRY_PAUSE).await;
                reported.and(released)
            }
        }
    }
}
