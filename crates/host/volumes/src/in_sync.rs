//! Records which replicas keep up with this machine, and which have returned. [`LagMeter`] decides.
//!
//! The holder maintains two lists in the volume's record. If m1 holds the volume and m2 a replica:
//!
//! - `in_sync`: m1 *vouches* for m2 by listing it while m2 lacks at most `max_loss` of writes.
//! - `departed`: m2 lists itself when it shuts down, and may then take over only if it is known to
//!   have all writes. m1 takes m2 off the list when m2 is back.
//!
//! This runs apart from the task that changes the volume's files, whose steps may take long while
//! units write.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::Result;
use model::MachineId;
use model::volume::{VolumeMode, VolumeName, VolumeRecord};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use volume_plan::LagMeter;
use volume_plan::departure::still_departed;

use crate::{Volumes, unix_time};

const RETRY_DELAY: Duration = Duration::from_millis(500);

impl Volumes {
    /// Keeps one task running for each replicated volume that this machine holds, which watches the
    /// lag of its replicas. The task is replaced when the generation or `max_loss` changes.
    pub(crate) async fn vouch_for_replicas(&self) -> Infallible {
        let (mut changes, mut tasks) = (self.changes(), BTreeMap::new());
        loop {
            let with_limit = |(name, record): (VolumeName, VolumeRecord)| {
                let max_loss = match self.demand(&name).mode {
                    Some(VolumeMode::Replicate { max_loss, .. }) => max_loss,
                    // keep the recorded limit: a unit that is no longer assigned to this machine
                    // may still write
                    _ => record.in_sync?.max_loss,
                };
                Some((name, record.generation, max_loss))
            };
            let held = Vec::from_iter(self.held_replicated().into_iter().filter_map(with_limit));
            tasks.retain(|key, _| held.contains(key));
            for key in held {
                tasks.entry(key).or_insert_with_key(|(name, _, max_loss)| {
                    AbortOnDropHandle::new(os::task::spawn(
                        self.clone().watch_lag(name.clone(), *max_loss),
                    ))
                });
            }
            changes.next().await;
        }
    }

    async fn watch_lag(self, name: VolumeName, max_loss: Duration) {
        let (mut meter, mut looked_at) = (LagMeter::default(), Instant::now());
        loop {
            // look more often while a replica is awaited, so that it counts as soon as it can
            let awaits_replica = self.record(&name).is_some_and(|record| {
                let none_in_sync = record
                    .in_sync
                    .is_none_or(|in_sync| in_sync.machines.is_empty());
                !record.replicas.is_empty() && (none_in_sync || !record.departed.is_empty())
            });
            let pause = if awaits_replica {
                LagMeter::interval(Duration::ZERO)
            } else {
                LagMeter::interval(max_loss)
            };
            sleep(pause).await;
            while let Err(error) = self
                .vouch(&name, max_loss, &mut meter, &mut looked_at)
                .await
            {
                tracing::debug!(volume = %name, %error, "cannot record which replicas keep up");
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Measures the lag once, and updates the volume's record: which replicas are within
    /// `max_loss`, and which have not returned since their shutdown.
    async fn vouch(
        &self,
        name: &VolumeName,
        max_loss: Duration,
        meter: &mut LagMeter,
        looked_at: &mut Instant,
    ) -> Result<()> {
        // leave the record alone while the volume is closed: a holder that returns without its disk
        // must not declare its replicas out of sync
        anyhow::ensure!(
            self.fence.guards_volume(name),
            "the volume is closed for writing, so its replicas cannot fall behind"
        );
        let (membership, cluster) = (self.membership()?, self.read_volume(name).await?);
        let records = &cluster.volumes;
        let elapsed = std::mem::replace(looked_at, Instant::now()).elapsed();
        let in_sync = meter.look(
            records,
            name,
            (max_loss, self.registry.epoch()),
            (elapsed, unix_time()),
        );
        let held = records
            .managed(name)
            .filter(|record| record.machine == self.machine);
        let Some(record) = held else {
            return Ok(());
        };
        let departed = still_departed(record, &cluster);
        let readmits_replica = departed != record.departed;
        if !readmits_replica && in_sync == record.in_sync {
            return Ok(());
        }
        // Note the attempt before the write. From now on, this machine must assume that the
        // replica can take over, even if it never learns whether the write has succeeded.
        if readmits_replica {
            self.readmitted_at
                .lock()
                .insert(name.clone(), record.revision);
        }
        let next = VolumeRecord {
            in_sync,
            departed,
            ..record.clone()
        };
        let is_written = membership.put_volume(name, &next, None).await?;
        anyhow::ensure!(is_written, "its record has changed");
        let machines = next.in_sync.iter().flat_map(|in_sync| &in_sync.machines);
        let machines = Vec::from_iter(machines.map(MachineId::short));
        if machines.is_empty() {
            tracing::info!(volume = %name, "no replica keeps up");
        } else {
            tracing::info!(volume = %name, ?machines, "replicas in sync");
        }
        Ok(())
    }
}
