//! Lets machines shut down in any order. [`volume_plan::departure`] decides.
//!
//! A replica has *departed* once its machine has announced that it shuts down. It then cannot take
//! the volume over, until the volume's machine *readmits* it. So if m2 and m3 have departed, m1 may
//! stop its database cleanly even though its lease has ended with the store's majority.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Result;
use model::volume::{VolumeName, VolumeRecord};
use records::RecordKind;
use tokio::time::{Instant, sleep, timeout};
use volume_plan::departure;

use crate::Volumes;

const INTERVAL: Duration = Duration::from_millis(100);

/// How long a machine tries to announce its departure. Without a majority it cannot.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a leaving machine waits for the end of a pause, before it has the processes killed. The
/// restart of a switch is shorter.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(70);

impl Volumes {
    /// Records that this machine's replicas are about to fall behind.
    #[boxed::future]
    pub async fn announce_departure(&self) {
        let announce = async {
            while let Err(error) = self.try_to_announce().await {
                tracing::debug!(%error, "cannot announce the departure of replicas");
                sleep(INTERVAL).await;
            }
        };
        let _ = timeout(ANNOUNCEMENT_TIMEOUT, announce).await;
    }

    async fn try_to_announce(&self) -> Result<()> {
        let has_replica = |record: &VolumeRecord| {
            record.has_image()
                && (record.machine == self.machine || record.replicas.contains(&self.machine))
        };
        let membership = self.membership().ok().filter(|own| !own.is_overdue());
        let is_needed = self.records.borrow().all.values().any(has_replica);
        let Some(membership) = membership.filter(|_| is_needed) else {
            return Ok(());
        };
        let cluster = self.registry.snapshot(&[RecordKind::Volumes]).await?;
        for (name, record) in cluster.volumes.all.iter() {
            if let Some(next) = departure::announce(record, &self.machine) {
                let is_written = membership.put_volume(name, &next, None).await?;
                anyhow::ensure!(is_written, "the record of {name} has changed");
            }
        }
        Ok(())
    }

    /// Lets the units of a leaving machine stop cleanly without a lease, if all their replicas have
    /// departed. Other units that stay paused are killed.
    #[boxed::future]
    pub async fn finish_without_lease(&self) -> Infallible {
        let mut running_at = Instant::now();
        loop {
            let held = self.held_replicated().into_iter();
            let alone = held.filter(|(name, record)| self.has_no_successor(name, record));
            self.fence
                .waive_lease(&Vec::from_iter(alone.map(|(name, _)| name)));
            if self.fence.guard_files().paused().is_empty() {
                running_at = Instant::now();
            } else if running_at.elapsed() > PAUSE_TIMEOUT {
                self.fence.give_up_paused();
            }
            sleep(INTERVAL).await;
        }
    }

    /// Whether no other machine can take a volume over, because all replicas have departed.
    /// `record` counts only if it is newer than this machine's last attempt to readmit a replica:
    /// that write may have succeeded although the watch does not show it yet.
    pub(crate) fn has_no_successor(&self, name: &VolumeName, record: &VolumeRecord) -> bool {
        let readmitted_at = self.readmitted_at.lock().get(name).copied();
        record.have_all_departed()
            && readmitted_at.is_none_or(|revision| record.revision > revision)
    }
}
