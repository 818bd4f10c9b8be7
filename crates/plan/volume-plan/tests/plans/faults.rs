//! What happens to the [`World`] at random.

use model::volume::VolumeRecord;
use testkit::Rng;

use crate::world::{Machine, World};

/// What may return to an earlier state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rollback {
    None,
    /// `fleetctl cluster restore`.
    Records,
    /// An earlier clone of a machine takes its place.
    Disk,
}

/// `past` is an earlier state of the world.
pub(crate) fn act_at_random(
    world: &mut World,
    past: &mut World,
    rollback: Rollback,
    random: &mut Rng,
) {
    let index = random.below(3);
    world.tick();
    match random.below(200) {
        0..3 => world.machines[index].cut_power(),
        3..5 => world.machines[index].cut_link(),
        5..7 => world.machines[index].is_disk_full = true,
        7..19 => world.repair(index),
        19..23 => world.target = index,
        23 => *past = world.clone(),
        24..26 if rollback == Rollback::Records => restore_records(world, past),
        24..26 if rollback == Rollback::Disk => replace_with_clone(world, past, index),
        26..66 => world.watch(index),
        66..106 => world.run_agent(index),
        _ => world.take_step(index, random.below(20) == 0),
    }
}

/// Restores the records while no move is in progress, and the holder before a failover has learned of
/// it. Otherwise an operator must choose the data afterwards.
fn restore_records(world: &mut World, past: &World) {
    let is_busy = |it: &Machine| it.custody.released || it.custody.claim.is_some();
    let is_at_rest = world.record.as_ref().is_some_and(|it| !it.released);
    let holders = world.machines.iter().filter(|it| it.custody.held.is_some());
    if world.machines.iter().any(is_busy) || !is_at_rest || holders.count() > 1 {
        return;
    }
    let revision = world.next_revision();
    let record = past.record.clone();
    world.record = record.map(|it| VolumeRecord { revision, ..it });
    (0..3).for_each(|index| world.watch(index));
}

/// Nothing tells the holder from a clone of it with the same generation, so the holder is spared.
fn replace_with_clone(world: &mut World, past: &World, index: usize) {
    let machine = &world.machines[index];
    if world.holder().id != machine.id && machine.custody.claim.is_none() {
        world.machines[index] = past.machines[index].clone();
        world.machines[index].cut_power();
    }
}
