//! What happens to the [`World`] at random.

use model::volume::{KEEP_MOVED, VolumeMode};
use testkit::Rng;

use crate::disk::Disk;
use crate::machine::{Machine, START};
use crate::world::World;
use crate::{GIB, REPLICATE, replicate};

/// What happens in a history beside moves, power cuts, shutdowns, cut links and full disks.
#[derive(Clone, Copy)]
pub struct Mix {
    /// The mode at the beginning.
    pub mode: VolumeMode,
    /// What may return to an earlier state.
    pub rollback: Rollback,
    /// Whether disks are lost or small, clocks are wrong, and an operator replaces data and changes the
    /// unit.
    pub has_operator: bool,
}

impl Mix {
    /// All faults and commands. Nothing returns to an earlier state.
    pub const ALL: Mix = Mix {
        mode: REPLICATE,
        rollback: Rollback::None,
        has_operator: true,
    };
}

/// What may return to an earlier state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rollback {
    /// Nothing.
    None,
    /// `fleetctl cluster restore`.
    Records,
    /// An earlier clone of a machine takes its place.
    Disk,
}

/// Lets a second pass, and causes one random fault, command or step of a machine. `past` keeps an
/// earlier state of the world for rollbacks.
pub(crate) fn act_at_random(
    world: &mut World,
    past: &mut World,
    Mix {
        rollback,
        has_operator,
        ..
    }: Mix,
    random: &mut Rng,
) {
    let index = random.below(3);
    world.tick();
    match random.below(200) {
        0..3 => world.cut_power(index),
        3..5 => world.cut_link(index),
        5..7 => world.machines[index].is_disk_full = true,
        7..19 => world.repair(index),
        19..23 => world.target = index,
        23 if rollback != Rollback::None => *past = world.clone(),
        24..26 if rollback == Rollback::Records => restore_records(world, past),
        24..26 if rollback == Rollback::Disk => replace_with_clone(world, past, index),
        23..26 if has_operator => damage(world, index, random),
        26..29 if has_operator => command(world, index, random),
        29..33 => world.expire(index),
        33..43 => world.publish(index),
        43..47 => world.end_leases(),
        47..51 => world.readmit(index),
        51 if rollback == Rollback::None && random.one_in(3) => world.shut_down(random),
        52..76 => world.watch(index),
        76..106 => world.run_agent(index),
        _ => {
            let loses_power = random.one_in(20);
            world.take_step(index, loses_power);
        }
    }
}

fn damage(world: &mut World, index: usize, random: &mut Rng) {
    let machine = &mut world.machines[index];
    match random.below(10) {
        0..2 => {
            machine.disk = Disk::default();
            if random.one_in(2) {
                (machine.custody, machine.has_request) = Default::default();
            }
            world.log(index, "loses its disk");
            world.cut_power(index);
        }
        2..5 => {
            machine.clock =
                START - 2 * KEEP_MOVED.as_secs() + random.range(0..=5 * KEEP_MOVED.as_secs())
        }
        5..8 => world
            .machines
            .iter_mut()
            .for_each(|it| it.is_crowded = true),
        8 if machine.is_online() => {
            machine.capacity = machine.disk.image.unwrap_or(GIB);
            world.publish(index);
        }
        _ => world.full_size = machine.custody.size.and(machine.disk.image),
    }
}

fn command(world: &mut World, index: usize, random: &mut Rng) {
    let present = world.modes[0];
    match random.below(12) {
        0..5 => drop(world.adopt()),
        5 => world.backup = world.acknowledged,
        6 => world.restore(index),
        // `undo`
        7 => world.modes.reverse(),
        8..10 => world.modes = [VolumeMode::Follow, present],
        _ => world.modes = [replicate(present.size().unwrap_or(0) + GIB), present],
    }
}

/// Restores the earlier record of the volume. Does nothing during a move, or while two machines
/// believe that they hold the volume: an operator would have to choose the data afterwards.
fn restore_records(world: &mut World, past: &World) {
    let is_busy = |it: &Machine| it.custody.released || it.custody.claim.is_some();
    let is_at_rest = world.record().is_some_and(|it| !it.released);
    let holders = world.machines.iter().filter(|it| it.custody.held.is_some());
    if world.machines.iter().any(is_busy) || !is_at_rest || holders.count() > 1 {
        return;
    }
    world.put_record(past.record().cloned());
    world.log(0, "the records are restored");
    (0..3).for_each(|index| world.watch(index));
}

/// Replaces a machine with its earlier state. The holder and a machine that claims the volume are
/// spared: nothing distinguishes the holder from a clone with the same generation.
fn replace_with_clone(world: &mut World, past: &World, index: usize) {
    let machine = &world.machines[index];
    if world.record().unwrap().machine != machine.id && machine.custody.claim.is_none() {
        world.machines[index] = past.machines[index].clone();
        world.log(index, "is an earlier clone");
        world.cut_power(index);
    }
}
