//! Decides which replicas the holder records as in sync; see [`InSync`].
//!
//! Only a change is written, so a volume whose replicas keep up costs the store no write.
//!
//! The *holder* is the machine with the valid data. A *look* is one of its periodic measurements.

use std::collections::BTreeMap;
use std::time::Duration;

use model::MachineId;
use model::volume::{InSync, VolumeName, VolumeRecord, VolumeRecords};

/// Measures on the holder how far the replicas of one volume are behind.
#[derive(Debug, Clone, Default)]
pub struct LagMeter {
    /// For each replica, its latest snapshot, and an upper bound of its lag at the latest look.
    lags: BTreeMap<MachineId, (u64, Duration)>,
}

impl LagMeter {
    /// The pause before each look.
    pub fn interval(max_loss: Duration) -> Duration {
        (max_loss / 6).clamp(Duration::from_secs(1), Duration::from_secs(10))
    }

    /// Returns what the record must say. `elapsed` is the time since the previous look, and `now` that of
    /// the holder's clock, which has numbered the snapshots.
    pub fn look(
        &mut self,
        records: &VolumeRecords,
        name: &VolumeName,
        (max_loss, epoch): (Duration, u64),
        (elapsed, now): (Duration, Duration),
    ) -> Option<InSync> {
        self.lags.values_mut().for_each(|(_, lag)| *lag += elapsed);
        for (machine, replica) in records.replicas_of(name) {
            let lag = match self.lags.get(machine) {
                _ if replica.current => Duration::ZERO,
                // without a new snapshot, the lag has grown by `elapsed`
                Some(&(snapshot, lag)) if snapshot == replica.snapshot => lag,
                // the number of a snapshot is its time in milliseconds
                _ => now.abs_diff(Duration::from_millis(replica.snapshot)),
            };
            self.lags.insert(machine.clone(), (replica.snapshot, lag));
        }
        // leave a margin of two intervals: one until the next look, and one for a restart of fleetd
        // or a change of the holder
        let limit = max_loss.checked_sub(2 * LagMeter::interval(max_loss))?;
        let recent = self.lags.iter().filter(|(_, (_, lag))| *lag <= limit);
        Some(InSync {
            machines: recent.map(|(machine, _)| machine.clone()).collect(),
            max_loss,
            generation: records.managed(name)?.generation,
            epoch,
        })
    }
}

/// Returns the in-sync list with which a generation begins after a move or a failover. It applies
/// until the new holder has measured the lag.
pub(crate) fn inherit(previous: &VolumeRecord, next: &VolumeRecord) -> Option<InSync> {
    let mut in_sync = previous
        .in_sync
        .clone()
        .filter(|in_sync| in_sync.generation == previous.generation)?;
    in_sync.generation = next.generation;
    in_sync
        .machines
        .extend(next.is_copy.then(|| previous.machine.clone()));
    in_sync.machines.remove(&next.machine);
    Some(in_sync)
}
