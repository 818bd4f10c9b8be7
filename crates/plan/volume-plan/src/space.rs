//! What fits on a disk or in an image, and when a replicated volume grows.

use std::time::Duration;

use model::Cluster;
use model::volume::{VolumeMode, VolumeName, VolumeRecord, shortfalls};

/// The bytes of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// The bytes that are not in use.
    pub free: u64,
    /// All bytes.
    pub total: u64,
}

/// The space that an image has on its disk. `fstrim` in a volume gives the unused part away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reservation {
    /// The size of the image.
    pub size: u64,
    /// The bytes of it that have blocks on the disk.
    pub allocated: u64,
}

impl Reservation {
    /// The bytes that must be reserved again.
    pub fn missing(self) -> u64 {
        self.size.saturating_sub(self.allocated)
    }

    /// The size to publish on a disk with this room. An image that cannot get its space back counts
    /// only with the space that it has, so that the status reports the shortfall.
    pub fn size_to_publish(self, room: u64) -> u64 {
        if self.missing() > room {
            self.allocated
        } else {
            self.size
        }
    }
}

/// How full an image is. With each level, the machine frees more of the space that it uses only to
/// save time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Nothing has to be freed.
    Low,
    /// What was set aside moves to the machine's disk.
    Crowded,
    /// Only the snapshots stay that a connected machine needs.
    Short,
    /// An operator is warned. The holder deletes its snapshots: its directory descends from them.
    Full,
}

impl Space {
    /// The bytes that volumes may take of a disk. 2% of the disk, at most 1 GiB, stay free for the
    /// machine.
    pub fn room(self) -> u64 {
        self.free.saturating_sub((self.total / 50).min(1 << 30))
    }

    /// The room to publish. A disk changes all the time, so the published figure stays while it is
    /// within 5% of the true one.
    pub fn room_to_publish(self, published: Option<u64>) -> u64 {
        let room = self.room();
        published
            .filter(|published| published.abs_diff(room) <= room / 20)
            .unwrap_or(room)
    }

    /// Whether a full image has lost half of the space that was free `before`. An image that is full
    /// but hardly changes has room for another snapshot.
    pub fn is_running_out_since(self, before: Space) -> bool {
        self.pressure() == Pressure::Full && self.free < before.free / 2
    }

    /// How full an image with this space is.
    pub fn pressure(self) -> Pressure {
        let free_percent = self.free / (self.total / 100).max(1);
        match free_percent {
            0..=10 => Pressure::Full,
            11..20 => Pressure::Short,
            20..30 => Pressure::Crowded,
            _ => Pressure::Low,
        }
    }
}

impl Pressure {
    /// How long the snapshot stays from which an absent machine could continue.
    pub fn pin_time(self) -> Duration {
        Duration::from_secs(if self < Pressure::Short {
            24 * 3600
        } else {
            60
        })
    }
}

/// The size that the units of a volume ask for, on its holder (`mode`) or on their next machine.
pub fn wanted_size(record: &VolumeRecord, mode: Option<VolumeMode>) -> Option<u64> {
    let elsewhere = record.transfer.as_ref().and_then(|transfer| transfer.size);
    mode.and_then(VolumeMode::size).max(elsewhere)
}

/// The wanted size, if all images of the volume can grow to it. An image never shrinks, so a holder
/// that grew alone would outgrow its replicas for good.
pub fn size_to_grow_to(
    cluster: &Cluster,
    name: &VolumeName,
    mode: Option<VolumeMode>,
) -> Option<u64> {
    let wanted = wanted_size(cluster.volumes.managed(name)?, mode)?;
    let is_blocked = shortfalls(cluster, name, wanted)
        .iter()
        .any(|shortfall| shortfall.has_image);
    (!is_blocked).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_runs_out_only_in_a_full_image_that_keeps_filling() {
        let with = |free| Space { free, total: 1000 };
        assert!(with(90).is_running_out_since(with(500)));
        assert!(with(30).is_running_out_since(with(80)));
        assert!(!with(70).is_running_out_since(with(80)));
        assert!(!with(200).is_running_out_since(with(900)));
    }
}
