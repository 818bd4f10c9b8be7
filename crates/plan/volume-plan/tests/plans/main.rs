//! Machines that follow their plans, with faults between any two actions.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod faults;
mod world;

use std::time::Duration;

use faults::Rollback;
use model::volume::VolumeMode;
use testkit::Rng;
use world::World;

/// The number of histories; `VOLUME_SEEDS` sets another.
const SEEDS: u64 = 1_500;

/// Each action takes a second.
const REPLICATE: VolumeMode = VolumeMode::Replicate {
    size: 1 << 30,
    max_loss: Duration::from_secs(100),
};

/// Returns how many failovers there were for a hundred histories.
fn play(mode: VolumeMode, rollback: Rollback) -> u64 {
    let seeds = std::env::var("VOLUME_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    let (mut changes, mut failovers) = (0, 0);
    for seed in 0..seeds {
        let (mut world, mut random) = (World::new(seed, mode), Rng::new(seed));
        let mut past = world.clone();
        for _ in 0..600 {
            faults::act_at_random(&mut world, &mut past, rollback, &mut random);
        }
        world.settle();
        changes += world.generation();
        failovers += world.failovers;
    }
    assert!(
        changes > 2 * seeds,
        "the volume has hardly moved: {changes} generations"
    );
    100 * failovers / seeds
}

#[test]
fn a_volume_that_follows_loses_no_write() {
    assert_eq!(play(VolumeMode::Follow, Rollback::None), 0);
}

#[test]
fn a_replicated_volume_loses_writes_only_in_a_failover() {
    assert!(play(REPLICATE, Rollback::None) > 20);
}

#[test]
fn restored_records_start_no_unit_on_older_data() {
    play(VolumeMode::Follow, Rollback::Records);
    play(REPLICATE, Rollback::Records);
}

#[test]
fn a_clone_starts_no_unit_on_older_data() {
    play(VolumeMode::Follow, Rollback::Disk);
    play(REPLICATE, Rollback::Disk);
}
