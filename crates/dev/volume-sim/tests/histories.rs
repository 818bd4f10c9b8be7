//! Machines that follow their plans, with faults between any two actions.

use model::volume::VolumeMode;
use volume_sim::{Mix, REPLICATE, Rollback};

/// The number of histories; `VOLUME_SEEDS` sets another.
const SEEDS: u64 = 400;

fn play(mode: VolumeMode, rollback: Rollback) -> u64 {
    play_mix(Mix {
        mode,
        rollback,
        has_operator: false,
    })
}

/// Returns how many failovers there were for a hundred histories.
fn play_mix(mix: Mix) -> u64 {
    let seeds = testkit::env_number("VOLUME_SEEDS").unwrap_or(SEEDS);
    let (mut changes, mut failovers) = (0, 0);
    for seed in 0..seeds {
        let figures = volume_sim::play(seed, mix).unwrap_or_else(|it| panic!("{it}"));
        changes += figures.generations;
        failovers += figures.failovers;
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

#[test]
fn no_state_goes_without_a_descendant() {
    assert!(play_mix(Mix::ALL) > 20);
    play_mix(Mix {
        mode: VolumeMode::Follow,
        ..Mix::ALL
    });
}

/// In these histories, a machine shuts down, and the volume is without replicas for a while. The
/// machine then gets a new replica, and the holder fails.
#[test]
fn an_earlier_shutdown_does_not_hold_a_new_replica_back() -> Result<(), String> {
    for seed in [1235, 8731, 15586] {
        assert!(volume_sim::play(seed, Mix::ALL)?.failovers > 0);
    }
    Ok(())
}

#[test]
fn paused_units_continue() {
    let histories = (0..SEEDS).flat_map(|seed| volume_sim::play(seed, Mix::ALL));
    assert!(histories.map(|figures| figures.resumptions).sum::<u64>() > 5);
}
