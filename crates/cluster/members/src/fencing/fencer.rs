//! The loop of a machine that has a fence agent.
//!
//! All such machines compete for a lost machine's [`FenceLock`]. The winner runs its agent. After a
//! failure it pauses, so that the others have their turns.
//!
//! A *fence agent* is a program that switches a machine off. A machine is *lost* when its lease has
//! expired. Its *claims* reserve its fenced units, which cannot start elsewhere until the claims
//! expire or the machine is known to be off. A *rollback* means that the records were restored to
//! an earlier state.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::{Cluster, MachineId};
use records::{Error, FenceLock, Membership, Registry};
use tokio::sync::watch;
use tokio::time::sleep;

use super::candidates::{RECORDS, candidates, has_lost_claims};
use super::{FenceAgent, FenceError};

/// Interval between two reads of the records while a lost machine has claims.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause before each check whether a lost machine answers.
const PROBE_PAUSE: Duration = Duration::from_millis(500);
/// How many witnesses each fencer asks in its repeated checks. A witness is a member that tries to
/// reach the lost machine. The remaining witnesses are asked only once, by the holder of the lock.
const REGULAR_WITNESSES: usize = 16;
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
    #[boxed::future]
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
                self.read_if_needed().await.ok()
            };
            let cluster = tokio::select! {
                cluster = next_records => cluster,
                Some(machine) = attempts.next() => {
                    in_progress.remove(&machine);
                    None
                }
            };
            let Some(cluster) = cluster else {
                // the read has failed, or an attempt has ended and may have to be repeated
                is_polling = true;
                continue;
            };
            is_polling = has_lost_claims(&cluster);
            for machine in candidates(&cluster) {
                if in_progress.insert(machine.clone()) {
                    attempts.push(self.attempt(machine.clone()));
                }
            }
        }
    }

    /// Reads the records about all machines if a lost machine has claims. Otherwise returns an
    /// empty cluster.
    async fn read_if_needed(&self) -> Result<Cluster, Error> {
        if self.registry.has_lost_claims().await? {
            self.registry.snapshot(&RECORDS).await
        } else {
            Ok(Cluster::default())
        }
    }

    async fn attempt(&self, machine: MachineId) -> MachineId {
        if let Err(error) = Box::pin(self.fence(&machine)).await {
            tracing::warn!(%machine, %error, "cannot fence a lost machine yet");
        }
        machine
    }

    /// Makes one attempt to switch a machine off. `Ok` does not mean that it is off: `run` starts
    /// further attempts as long as the machine's claims keep a unit from starting.
    async fn fence(&self, machine: &MachineId) -> Result<(), Error> {
        self.registry.wait_until_unlocked(machine).await;
        if self.may_be_alive(machine).await? {
            return Ok(());
        }
        let Some(membership) = self.memberships.borrow().clone() else {
            return Ok(());
        };
        let Some(lock) = membership.lock_for_fencing(machine).await? else {
            return Ok(());
        };
        // read the records again, because the previous holder of the lock may have succeeded
        let cluster = self.registry.snapshot(&RECORDS).await?;
        if !candidates(&cluster).contains(machine) {
            return lock.release().await;
        }
        if self
            .is_reached(machine, &cluster, REGULAR_WITNESSES..usize::MAX)
            .await
        {
            // release the lock before the pause, because it keeps the machine from registering
            let released = lock.release().await;
            sleep(RETRY_PAUSE).await;
            return released;
        }
        self.power_off(&membership, machine, &cluster, lock).await
    }

    /// Whether a regular witness reaches the machine, or a recent rollback of the records may
    /// explain why it is not registered. Pauses first, so that it can be called in a loop.
    async fn may_be_alive(&self, machine: &MachineId) -> Result<bool, Error> {
        sleep(PROBE_PAUSE).await;
        let cluster = self.registry.snapshot(&RECORDS).await?;
        let is_reached = self
            .is_reached(machine, &cluster, 0..REGULAR_WITNESSES)
            .await;
        let last_rollback = self.registry.last_rollback();
        Ok(is_reached || last_rollback.is_some_and(|time| time.elapsed() < ROLLBACK_PAUSE))
    }

    /// Whether one of the witnesses at these positions reaches a lost machine.
    async fn is_reached(
        &self,
        machine: &MachineId,
        cluster: &Cluster,
        positions: Range<usize>,
    ) -> bool {
        let Some(handle) = &self.agent.cluster else {
            return false;
        };
        let witnesses = handle.witnesses(machine, cluster).into_iter();
        let witnesses: Vec<_> = witnesses
            .take(positions.end)
            .skip(positions.start)
            .collect();
        let witness = handle.reached_by(machine, &witnesses, cluster).await;
        if let Some(witness) = witness {
            tracing::debug!(%machine, %witness, "not switching a lost machine off: a member reaches it");
        }
        witness.is_some()
    }

    /// Runs the fence agent, and releases the machine's claims if it succeeds. Aborts the agent if
    /// the lock is lost, or if the machine may be alive after all.
    async fn power_off(
        &self,
        membership: &Membership,
        machine: &MachineId,
        cluster: &Cluster,
        lock: FenceLock,
    ) -> Result<(), Error> {
        tracing::warn!(%machine, "switching a lost machine off");
        // ignore errors here: if the store stays out of reach, the loss of the lock ends the
        // attempt
        let answers_again =
            async { while !matches!(self.may_be_alive(machine).await, Ok(true)) {} };
        let result = tokio::select! {
            biased;
            () = lock.hold() => Err(FenceError::LockLost),
            result = self.agent.power_off(machine) => result,
            () = answers_again => Err(FenceError::Alive),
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
