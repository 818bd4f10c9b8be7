//! The plan of a machine that does not have the valid directory of a volume.
//!
//! If its units need the volume, the machine copies it from the *holder*, which has that directory.
//! A *live pass* copies while the units still run there. The *final pass* copies the rest after the
//! holder has released the volume. Any other machine keeps a replica, or discards its copy.
//!
//! Only the record of a replicated volume has a `size`, and a record has `ended` when its volume is
//! no longer managed. The *custody* is this machine's note about the volume, on its own disk. A
//! *successor* is a machine whose replica may take over from a failed holder.

use model::MachineId;
use model::volume::{Access, State, Transfer, VolumeRecord};

use crate::holder::WAYS_OUT;
use crate::{Copied, Pass, Plan, Pull, Reason, Situation, Source, Step, Succession};

pub(crate) fn plan(situation: &Situation<'_>) -> Plan {
    let is_wanted = situation.demand.mode.is_some_and(|mode| mode.is_managed());
    match situation.record.filter(|record| !record.ended) {
        None if is_wanted => {
            let access = Access::Waiting("recording its machine".to_owned());
            Plan::new(access, situation.claim_in_place())
        }
        None => Plan {
            access: None,
            step: situation
                .record
                .and_then(|record| discard(situation, record)),
        },
        // the record names this machine, which has no custody of the volume: record the loss
        Some(record) if record.machine == *situation.machine => Plan {
            step: (!record.lost && !situation.is_after_rollback).then(|| {
                Step::Write(VolumeRecord {
                    lost: true,
                    ..record.clone()
                })
            }),
            ..Plan::waiting(format!(
                "the records expect its data here, and the machine has no note of it; {WAYS_OUT}"
            ))
        },
        Some(record) if is_wanted => acquire(situation, record),
        Some(record) => Plan {
            access: None,
            step: stand_by(situation, record),
        },
    }
}

/// Returns the next step of a copy from the holder.
///
/// A machine may have to delete its snapshots to make room. Only one machine at a time may do so:
/// it names itself as `rebuilding` in the record, until it has a complete replica again.
fn pull(situation: &Situation<'_>, record: &VolumeRecord, pass: Pass) -> Step {
    let has_turn = record.rebuilding.as_ref() == Some(situation.machine);
    let write = |rebuilding| {
        Step::Write(VolumeRecord {
            rebuilding,
            ..record.clone()
        })
    };
    // a smaller image may be unable to take the new copy
    let would_fit = situation.image >= record.size;
    match situation.copied {
        Copied::Obstructing if record.rebuilding.is_none() && would_fit => {
            write(Some(situation.machine.clone()))
        }
        Copied::Generation(..) if has_turn => write(None),
        _ => Step::Pull(Pull {
            may_drop: has_turn,
            ..pull_through(None, record, pass)
        }),
    }
}

/// Describes a copy from the holder or, if `replica` is given, from that machine's replica.
fn pull_through(replica: Option<&MachineId>, record: &VolumeRecord, pass: Pass) -> Pull {
    Pull {
        from: record.machine.clone(),
        replica: replica.cloned(),
        generation: record.generation,
        size: record.size,
        pass,
        may_drop: false,
    }
}

/// Plans how the machine gets a volume that its units need and another machine holds: by a move,
/// or, if the holder has failed, from a replica.
fn acquire(situation: &Situation<'_>, record: &VolumeRecord) -> Plan {
    if situation.is_after_rollback {
        // the records were just restored, and a machine with a later generation may correct them
        return copying(record, None);
    }
    if completed_pass(situation, record) == Some(Pass::Final) {
        let base = Some(record.lineage().tip());
        return claim(situation, record, Reason::Copy, base);
    }
    let is_successor = *situation.succession == Succession::Successor(record.generation);
    if is_successor && !lacks_image(situation, record) {
        return claim(situation, record, Reason::Failover, situation.replica);
    }
    if *situation.succession != Succession::HolderOnline {
        return wait_without_holder(situation, record);
    }
    if let Some(failure) = record.failures.get(situation.machine) {
        return without_access(format!("cannot copy it: {}", failure.problem), None);
    }
    continue_move(situation, record)
}

/// Plans the next step of a move. If m1 is the holder and m2 is this machine:
///
/// 1. m2 announces the transfer in the record, and pulls the live pass.
/// 2. m2 marks the transfer as `copied`. m1 then stops the units, and releases the volume.
/// 3. m2 pulls the final pass, after which `acquire` claims the volume.
fn continue_move(situation: &Situation<'_>, record: &VolumeRecord) -> Plan {
    // the units here may ask for a larger image, to which the holder must grow its own
    let wanted_size = situation.demand.mode.and_then(|mode| mode.size());
    let larger_size = wanted_size.filter(|wanted| record.size.is_some_and(|size| size < *wanted));
    let announce = |copied| {
        let transfer = Some(Transfer {
            to: situation.machine.clone(),
            copied,
            size: larger_size,
        });
        Step::Write(VolumeRecord {
            transfer,
            ..record.clone()
        })
    };
    let transfer = record.transfer.as_ref();
    let Some(transfer) = transfer.filter(|transfer| transfer.to == *situation.machine) else {
        return copying(record, Some(announce(false)));
    };
    let step = if transfer.size < larger_size {
        announce(transfer.copied)
    } else if record.released {
        pull(situation, record, Pass::Final)
    } else if completed_pass(situation, record).is_none() {
        pull(situation, record, Pass::Live)
    } else if !transfer.copied {
        announce(true)
    } else {
        return wait_for_release(situation, record);
    };
    copying(record, Some(step))
}

/// Waits for the holder's units to stop. A replicated volume keeps receiving their writes.
fn wait_for_release(situation: &Situation<'_>, record: &VolumeRecord) -> Plan {
    let holder = record.machine.short();
    let reason = format!("waiting until its units have stopped on machine {holder}");
    let step = record
        .has_image()
        .then(|| pull(situation, record, Pass::Live));
    without_access(reason, step)
}

/// Plans for a machine that can neither copy from the holder nor take over with its own replica.
fn wait_without_holder(situation: &Situation<'_>, record: &VolumeRecord) -> Plan {
    let holder = record.machine.short();
    let newest = situation.succession.newer_replica();
    let reason = match newest.map(MachineId::short) {
        Some(newest) => format!("copying the newest replica from machine {newest}"),
        None if *situation.succession == Succession::Unknown => {
            format!("checking whether it can take over from machine {holder}")
        }
        None if *situation.succession == Succession::AwaitsBoot => format!(
            "machine {holder} has its last writes, and gets two minutes to boot; \
             \"fleetctl volume adopt\" continues at once with a replica"
        ),
        None if record.lost => format!("machine {holder} has lost it; {WAYS_OUT}"),
        None => format!("its machine {holder} is offline; {WAYS_OUT}"),
    };
    // pull even from an offline holder, because a failed pass still reports what the replica has
    let step = record
        .has_image()
        .then(|| Step::Pull(pull_through(newest, record, Pass::Live)));
    without_access(reason, step)
}

/// The latest pass that has succeeded for the record's generation, if its result is still valid.
fn completed_pass(situation: &Situation<'_>, record: &VolumeRecord) -> Option<Pass> {
    let Copied::Generation(generation, pass) = situation.copied else {
        return None;
    };
    // After a final pass, restored records may show the generation as in use again, or the image
    // may have disappeared.
    let is_void = pass == Pass::Final && (!record.released || lacks_image(situation, record));
    (generation == record.generation && !is_void).then_some(pass)
}

fn lacks_image(situation: &Situation<'_>, record: &VolumeRecord) -> bool {
    record.has_image() && situation.image.is_none()
}

/// Claims the next generation with this machine's copy, whose data has the state `base`.
fn claim(
    situation: &Situation<'_>,
    record: &VolumeRecord,
    reason: Reason,
    base: Option<State>,
) -> Plan {
    let source = record
        .size
        .map_or(Source::Incoming, |size| Source::Replica { size });
    let custody = situation
        .custody
        .claiming(source, base, Some(record), situation.now);
    copying(record, Some(Step::Note(custody.because(reason))))
}

/// A plan in which the units wait for the copy from the holder.
fn copying(record: &VolumeRecord, step: Option<Step>) -> Plan {
    let holder = record.machine.short();
    without_access(format!("copying it from machine {holder}"), step)
}

fn without_access(reason: String, step: Option<Step>) -> Plan {
    Plan {
        access: Some(Access::Revoked(reason)),
        step,
    }
}

/// Plans for a machine on which no unit needs the volume: it keeps a replica, or discards its copy.
fn stand_by(situation: &Situation<'_>, record: &VolumeRecord) -> Option<Step> {
    let machine = situation.machine;
    if record
        .transfer
        .as_ref()
        .is_some_and(|transfer| transfer.to == *machine)
    {
        return Some(Step::Write(VolumeRecord {
            transfer: None,
            ..record.clone()
        }));
    }
    if record.has_image() && record.replicas.contains(machine) {
        return Some(pull(situation, record, Pass::Live));
    }
    discard(situation, record)
}

/// Discards the machine's copy, but only if the valid directory is known to exist or the volume was
/// removed. Otherwise the copy may be the last one.
fn discard(situation: &Situation<'_>, record: &VolumeRecord) -> Option<Step> {
    let is_spare =
        (situation.has_valid_directory || record.removed) && !situation.is_after_rollback;
    (is_spare && situation.copied != Copied::Nothing).then_some(Step::Discard)
}
