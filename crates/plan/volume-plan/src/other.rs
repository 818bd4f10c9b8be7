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
use model::volume::{Access, Transfer, VolumeRecord};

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

/// Plans how the machine gets a volume that its units need and another machine holds.
///
/// A move takes these steps, one per plan:
///
/// 1. Announce the transfer in the record.
/// 2. Pull the live pass.
/// 3. Announce that it is copied, and wait until the holder releases the volume.
/// 4. Pull the final pass.
/// 5. Claim the volume.
///
/// If the holder has failed, a successor claims the volume with its replica instead.
fn acquire(situation: &Situation<'_>, record: &VolumeRecord) -> Plan {
    let (to, holder) = (situation.machine.clone(), record.machine.short());
    // check the image again, because it may have disappeared since the latest pass
    let has_place = !record.has_image() || situation.image.is_some();
    let pass = match situation.copied {
        // discard a final pass if the record is not released, as when restored records show an
        // ended generation as in use
        Copied::Generation(_, Pass::Final) if !record.released || !has_place => None,
        Copied::Generation(generation, pass) if generation == record.generation => Some(pass),
        _ => None,
    };
    let source = record
        .size
        .map_or(Source::Incoming, |size| Source::Replica { size });
    let larger_size = situation
        .demand
        .mode
        .and_then(|mode| mode.size())
        .filter(|wanted| record.size.is_some_and(|present| present < *wanted));
    // writes the transfer into the record; `copied` tells the holder that the live pass is complete
    let announce = |copied| {
        let transfer = Some(Transfer {
            to: to.clone(),
            copied,
            size: larger_size,
        });
        Step::Write(VolumeRecord {
            transfer,
            ..record.clone()
        })
    };
    let transfer = record
        .transfer
        .as_ref()
        .filter(|transfer| transfer.to == to);
    let claim = |reason, base| {
        let custody = situation
            .custody
            .claiming(source, base, Some(record), situation.now);
        Some(Step::Note(custody.because(reason)))
    };
    let mut reason = format!("copying it from machine {holder}");
    let succession = situation.succession;
    let step = match (transfer, pass) {
        // the records were just restored, and a machine with a later generation may correct them
        _ if situation.is_after_rollback => None,
        (_, Some(Pass::Final)) => claim(Reason::Copy, Some(record.lineage().tip())),
        _ if has_place && *succession == Succession::Successor(record.generation) => {
            claim(Reason::Failover, situation.replica)
        }
        _ if *succession != Succession::HolderOnline => {
            let newest = succession.newer_replica();
            reason = match newest.map(MachineId::short) {
                Some(newest) => format!("copying the newest replica from machine {newest}"),
                None if *succession == Succession::Unknown => {
                    format!("checking whether it can take over from machine {holder}")
                }
                None if record.lost => format!("machine {holder} has lost it; {WAYS_OUT}"),
                None => format!("its machine {holder} is offline; {WAYS_OUT}"),
            };
            // pull all the same, because even a failed pass reports what the replica has
            record
                .size
                .map(|_| Step::Pull(pull_through(newest, record, Pass::Live)))
        }
        _ if record.failures.contains_key(&to) => {
            reason = format!("cannot copy it: {}", record.failures[&to].problem);
            None
        }
        (None, _) => Some(announce(false)),
        (Some(transfer), _) if transfer.size < larger_size => Some(announce(transfer.copied)),
        _ if record.released => Some(pull(situation, record, Pass::Final)),
        (_, None) => Some(pull(situation, record, Pass::Live)),
        (Some(transfer), Some(Pass::Live)) if !transfer.copied => Some(announce(true)),
        (Some(_), Some(Pass::Live)) => {
            reason = format!("waiting until its units have stopped on machine {holder}");
            let is_replicated = record.has_image();
            is_replicated.then(|| pull(situation, record, Pass::Live))
        }
    };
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
