//! Decides which replicas the holder records as in sync; see [`InSync`].
//!
//! Only a change is written, so a volume whose replicas keep up costs the store no write.
//!
//! The *holder* is the machine with the valid data. A *look* is one of its periodic measurements.

use std::collections::BTreeMap;
use std::time::Duration;

use model::MachineId;
use model::volume::{InSync, VolumeName, VolumeRecord, VolumeRecords};

/// The holder sends a replica no older snapshot than this, unless the volume is unchanged since.
pub const FRESH_SNAPSHOT: Duration = Duration::from_secs(3);

/// Measures on the holder how far the replicas of one volume are behind.
#[derive(Debug, Clone, Default)]
pub struct LagMeter {
    /// The sum of the times between the looks. No step of the holder's clock affects it.
    clock: Duration,
    replicas: BTreeMap<MachineId, Sighting>,
}

/// A replica at the latest look that has found it.
#[derive(Debug, Clone, Copy)]
struct Sighting {
    at: Duration,
    snapshot: u64,
    /// An upper bound of its lag.
    lag: Duration,
    /// The latest look at which it had an earlier snapshot.
    was_earlier_at: Option<Duration>,
}

impl Sighting {
    fn lag_at(&self, time: Duration) -> Duration {
        self.lag + time.saturating_sub(self.at)
    }

    /// Returns the sighting that follows this one. `new` has the lag that the number of its snapshot
    /// suggests, which is too high after the holder's clock was set back.
    ///
    /// The order of events gives another bound. The holder chooses a snapshot only when the replica
    /// has stored the previous one. If looks find snapshots 7, 8 and 9, then 9 was chosen after the
    /// look that has found 7.
    fn followed_by(self, new: Sighting) -> Sighting {
        let grown = self.lag_at(new.at);
        if new.snapshot == self.snapshot {
            return Sighting {
                at: new.at,
                lag: grown,
                ..self
            };
        }
        if new.snapshot < self.snapshot {
            // the replica has lost snapshots, so the earlier looks prove nothing
            return new;
        }
        let by_order = self.was_earlier_at.map_or(Duration::MAX, |time| {
            new.at.saturating_sub(time) + FRESH_SNAPSHOT
        });
        Sighting {
            lag: new.lag.min(grown).min(by_order),
            was_earlier_at: Some(self.at),
            ..new
        }
    }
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
        self.clock += elapsed;
        for (machine, replica) in records.replicas_of(name) {
            let new = Sighting {
                at: self.clock,
                snapshot: replica.snapshot,
                // the number of a snapshot is its time in milliseconds
                lag: now.abs_diff(Duration::from_millis(replica.snapshot)),
                was_earlier_at: None,
            };
            let known = self.replicas.get(machine);
            let mut sighting = known.map_or(new, |known| known.followed_by(new));
            if replica.current {
                sighting.lag = Duration::ZERO;
            }
            self.replicas.insert(machine.clone(), sighting);
        }
        // leave a margin of two intervals: one until the next look, and one for a restart of fleetd
        // or a change of the holder
        let limit = max_loss.checked_sub(2 * LagMeter::interval(max_loss))?;
        let recent = self
            .replicas
            .iter()
            .filter(|(_, sighting)| sighting.lag_at(self.clock) <= limit);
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
