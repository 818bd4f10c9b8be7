//! Simulates one volume on three machines that follow `volume-plan`, with a fault or a command
//! between any two actions. The disks are a model of what the crate `volumes` does with btrfs and
//! rsync.
//!
//! The holder is the machine with the valid data. Replicas pull snapshots from it, and one of them
//! takes over in a failover. The simulation records which content each write has changed, so it
//! knows which data descends from which. It checks after every step:
//!
//! - fleetd deletes data only if some disk has the same data or a descendant of it.
//! - There is one writer, and it finds all acknowledged writes. Only a failover or an operator
//!   gives writes up, and neither passes over newer data.
//! - A failover that gives writes up is recorded.
//! - A replica that has shut down before the holder takes over only if it has all writes. Any other
//!   replica that lacks little may take over, however long the holder has been down.
//! - A paused unit continues only if no other unit has written.
//! - One replica at a time drops its snapshots, and no holder outgrows a replica.
//!
//! When the faults end, the unit must run. An operator helps only if the records say that data is
//! lost.
// a broken assumption of the model fails its test
#![allow(clippy::unwrap_used)]

mod disk;
mod faults;
mod machine;
mod operator;
mod ordinary_day;
mod steps;
mod world;

use std::time::Duration;

use model::volume::VolumeMode;
use testkit::Rng;

pub use self::faults::{Mix, Rollback};
use self::world::World;

/// Each action takes a second.
const ACTIONS: usize = 800;
const MAX_LOSS: Duration = Duration::from_secs(100);
const LEASE: Duration = Duration::from_secs(6);
const GIB: u64 = 1 << 30;

/// The mode of a replicated volume before any change.
pub const REPLICATE: VolumeMode = replicate(GIB);

const fn replicate(size: u64) -> VolumeMode {
    VolumeMode::Replicate {
        size,
        max_loss: MAX_LOSS,
    }
}

/// What has happened in a history.
#[derive(Debug, Clone, Copy)]
pub struct Figures {
    /// How often another directory has become the valid one.
    pub generations: u64,
    /// How many of these were failovers.
    pub failovers: u64,
    /// How often a paused unit has continued.
    pub resumptions: u64,
}

/// Plays the history of a seed.
///
/// # Errors
/// The first violation, after the events that have led to it.
pub fn play(seed: u64, mix: Mix) -> Result<Figures, String> {
    let (mut world, mut random) = (World::new(mix.mode), Rng::new(seed));
    let mut past = world.clone();
    for _ in 0..ACTIONS {
        faults::act_at_random(&mut world, &mut past, mix, &mut random);
    }
    world.settle();
    match &world.violation {
        Some(violation) => Err(format!(
            "{}\nvolume history {seed}: {violation}",
            world.trace.join("\n")
        )),
        None => Ok(Figures {
            generations: world.record().map_or(0, |it| it.generation),
            failovers: world.failovers,
            resumptions: world.resumptions,
        }),
    }
}
