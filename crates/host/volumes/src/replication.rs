//! Waits until replicas have a state of a volume: before the machine leaves, and after a restore.
//!
//! The *ledger* has the machine's notes. A volume's *custody* in the ledger says which generation
//! the machine holds or claims.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use model::volume::{Closing, State, VolumeName, VolumeRecord, VolumeRecords};
use tokio::time::{Instant, sleep, timeout};
use volume_plan::Replication;

use crate::Volumes;
use crate::keeper::events;
use crate::machine::Lock;
use crate::progress::ProgressSender;
use crate::task::{Report, Task};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// For how long replicas may fail before the wait ends. They try again at least four times meanwhile.
const PATIENCE: Duration = Duration::from_secs(60);

/// The longest time for which a slow replica holds a shutdown up.
const LAST_WRITES_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// How long a leaving machine waits for another machine to ask for a volume.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a leaving machine waits for the other machine to take the volume. After that the volume
/// fails over, which loses nothing either, but sets a copy aside.
const TAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A volume has its new data, and no replica of it.
#[derive(Debug)]
pub(crate) struct Unprotected(VolumeName);

impl std::fmt::Display for Unprotected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} has the new data, but none of its replicas does; see \"fleetctl cluster status\"",
            self.0
        )
    }
}

/// A volume no longer has the data whose replicas were awaited.
#[derive(Debug)]
struct Replaced(VolumeName);

impl std::fmt::Display for Replaced {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} was replaced or removed meanwhile; see \"fleetctl events\"",
            self.0
        )
    }
}

impl Volumes {
    /// Gives the last writes of the replicated volumes to other machines before this machine
    /// leaves. The volumes also move there if this machine's units `are_down`.
    #[boxed::future]
    pub async fn hand_over(&self, are_down: bool) {
        if are_down {
            // the keepers release a volume only when the machine has none of its units
            self.link.users.send_replace(Some(Vec::new()));
        }
        let names = self.held_replicated().into_keys();
        join_all(names.map(|name| self.hand_over_volume(name))).await;
    }

    /// Waits for another machine to ask for a volume, sends the last writes, and waits for the
    /// transfer to end. Returns early if the volume has left, or no machine remains to take it.
    ///
    /// For example, m1 shuts down and db is assigned to m2. m2 asks by setting `transfer` in the
    /// volume's record, receives m1's last snapshot, and becomes the holder. Only that snapshot is
    /// essential, so the timeouts of the waits before and after it are no errors.
    async fn hand_over_volume(&self, name: VolumeName) {
        let may_be_written = self.demand(&name).is_up;
        let wait = async {
            let asked = self.until_gone_or(&name, |record| record.transfer.is_some());
            let _ = timeout(ASK_TIMEOUT, asked).await;
            timeout(
                LAST_WRITES_TIMEOUT,
                self.send_last_writes(&name, may_be_written),
            )
            .await
            .context("the replicas are too slow")??;
            // report running units only now, because the snapshot above still limits the loss
            ensure!(!may_be_written, "its units are not known to have stopped");
            let taken = self.until_gone_or(&name, |record| record.transfer.is_none());
            let _ = timeout(TAKE_TIMEOUT, taken).await;
            anyhow::Ok(())
        };
        tokio::select! {
            biased;
            () = self.until_gone_or(&name, |record| self.has_no_successor(&name, record)) => {}
            result = wait => if let Err(error) = result {
                tracing::warn!(volume = %name, %error, "leaving before a replica has the last writes");
                self.record_unsent_writes(&name, &error).await;
            }
        }
    }

    async fn record_unsent_writes(&self, name: &VolumeName, error: &anyhow::Error) {
        if self
            .record(name)
            .is_some_and(|record| !record.replicas.is_empty())
        {
            let problem =
                format!("its machine is leaving before a replica has the last writes: {error:#}");
            let event = events::of_failure(self, name, &problem);
            // ignore a failure: without a majority, the warning in the log has to do
            let _ = self.registry.record_event(&self.machine, event).await;
        }
    }

    /// Waits until this machine no longer holds a volume, or its record meets a condition.
    async fn until_gone_or(&self, name: &VolumeName, condition: impl Fn(&VolumeRecord) -> bool) {
        let has_ended = |records: &VolumeRecords| {
            records
                .managed(name)
                .is_none_or(|record| record.machine != self.machine || condition(record))
        };
        let _ = self.records.subscribe().wait_for(has_ended).await;
    }

    /// Takes a last snapshot, and waits until one replica has it.
    async fn send_last_writes(&self, name: &VolumeName, may_be_written: bool) -> Result<()> {
        let held = self
            .ledger
            .get(name)
            .custody
            .state()
            .context("the machine has no note of it")?;
        self.fence.end_commands_in(name).await;
        let task = Task::LastSnapshot(self.ledger.volume(name), held);
        let mut last = None;
        for report in task.run().await? {
            match report {
                Report::Found(snapshot) => last = Some(snapshot),
                Report::Writers(writers) => {
                    self.record_other_writers(name, &writers, Closing::Image)
                        .await;
                }
                _ => {}
            }
        }
        let last = held.at(last.context("no snapshot was taken")?.snapshot);
        if !may_be_written {
            self.record_last_snapshot(name, last).await;
        }
        tracing::info!(volume = %name, "waiting until a replica has the last writes");
        let (wanted_replicas, tolerated_absence) = (1, Duration::ZERO);
        self.await_replicas(name, last, wanted_replicas, tolerated_absence)
            .await
    }

    /// Records which snapshot has all writes, so that a successor with that snapshot knows that it
    /// lacks nothing. If this fails, its failover counts as one that may have lost writes.
    async fn record_last_snapshot(&self, name: &VolumeName, last: State) {
        while let Some(record) = self.held_replicated().remove(name)
            && let Some(membership) = self.membership().ok().filter(|own| !own.is_overdue())
        {
            let next = VolumeRecord {
                last_snapshot: Some(last),
                ..record
            };
            match membership.put_volume(name, &next, None).await {
                // the record or the membership has changed meanwhile
                Ok(false) => sleep(POLL_INTERVAL).await,
                Ok(true) | Err(_) => return,
            }
        }
    }

    /// How many replicas of a volume are online; 0 if its holder is down.
    pub(crate) async fn count_replicas(&self, name: &VolumeName) -> Result<usize> {
        let Some(record) = self
            .record(name)
            .filter(|record| record.has_image() && !record.lost)
        else {
            return Ok(0);
        };
        let cluster = self.read_volume(name).await?;
        if !cluster.machines.contains_key(&record.machine) {
            return Ok(0);
        }
        // also count a replica with a problem or an earlier generation, because it is about to
        // catch up
        let replicas = cluster.volumes.replicas.get(name).into_iter().flatten();
        Ok(replicas
            .filter(|(_, replica)| replica.state().is_some())
            .count())
    }

    /// Waits until `wanted` replicas have the generation `held`, even if the volume moves meanwhile.
    /// `held` is `None` if the volume has left this machine before the call.
    ///
    /// Too few replicas only cause a warning. The error is [`Unprotected`] if the wait fails
    /// without any replica, and [`Replaced`] if the volume itself no longer has that data.
    pub(crate) async fn await_protection(
        &self,
        name: &VolumeName,
        held: Option<State>,
        wanted: usize,
        progress: &ProgressSender,
    ) -> Result<()> {
        if wanted == 0 {
            return Ok(());
        }
        let held = held.with_context(|| format!("{name} has left the machine meanwhile"))?;
        progress
            .say(format!("Waiting for the replicas of {name}"))
            .await;
        // every snapshot of the generation includes its start
        let generation_start = held.at(0);
        let result = self
            .await_replicas(name, generation_start, wanted, PATIENCE)
            .await;
        if result.as_ref().is_err_and(anyhow::Error::is::<Replaced>) {
            return result;
        }
        let count = self
            .read_volume(name)
            .await
            .map_or(0, |cluster| cluster.volumes.replicas_of(name).count());
        if count == 0 {
            return result.context(Unprotected(name.clone()));
        }
        if count < wanted {
            let warning = format!("WARNING: only {count} of {wanted} replicas have the new data");
            progress.say(warning).await;
        }
        Ok(())
    }

    /// Waits until `wanted` replicas have `state`. Fails when the replicas have been failing for a
    /// while, or out of reach for longer than `absence`.
    async fn await_replicas(
        &self,
        name: &VolumeName,
        state: State,
        wanted: usize,
        absence: Duration,
    ) -> Result<()> {
        let mut progressed_at = Instant::now();
        loop {
            // wait for the keeper's current step without counting that time: it may be copying the
            // data into its image
            let waiting_since = Instant::now();
            drop(self.lock([Lock::Custody(name.clone())]).await);
            progressed_at += waiting_since.elapsed();
            let has_lease = || self.membership().is_ok_and(|own| !own.is_overdue());
            let replication = match self.read_volume(name).await {
                Ok(cluster) => Replication::judge(&cluster.volumes, name, state, wanted),
                // while the lease is being renewed, the store is likely to answer again
                Err(_) if has_lease() => Replication::Failing,
                Err(_) => Replication::Impossible,
            };
            match replication {
                Replication::Complete => return Ok(()),
                Replication::Replaced => bail!(Replaced(name.clone())),
                Replication::InProgress => progressed_at = Instant::now(),
                Replication::Failing => ensure!(
                    progressed_at.elapsed() < PATIENCE,
                    "a replica keeps failing"
                ),
                Replication::Impossible => ensure!(
                    progressed_at.elapsed() < absence,
                    "no replica is within reach"
                ),
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
