//! Machines that follow their plans, with power cuts between any two actions.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod world;

use testkit::Rng;
use world::World;

/// The number of histories; `VOLUME_SEEDS` sets another.
const SEEDS: u64 = 3_000;

fn play(is_replicated: bool, with_restored_records: bool) {
    let seeds = std::env::var("VOLUME_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    let mut changes = 0;
    for seed in 0..seeds {
        let mut world = World::new(Rng::new(seed), seed, is_replicated, with_restored_records);
        for _ in 0..400 {
            world.act_at_random();
        }
        world.settle();
        changes += world.generation();
    }
    assert!(
        changes > 2 * seeds,
        "the volume has hardly moved: {changes} generations"
    );
}

#[test]
fn a_volume_that_follows_loses_no_write() {
    play(false, false);
}

#[test]
fn restored_records_start_no_unit_on_older_data() {
    play(false, true);
}

#[test]
fn a_replicated_volume_loses_writes_only_in_a_failover() {
    play(true, false);
}
