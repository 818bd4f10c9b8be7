//! The plan of a machine that has no generation of the volume.

use model::MachineId;
use model::volume::{Access, Transfer, VolumeRecord};

use crate::holder::WAYS_OUT;
use crate::{Copied, Pass, Plan, Pull, Reason, Situation, Source, Step, Succession};

pub(crate) fn plan(situation: &Situation<'_>) -> Plan {
    let is_wanted = situation.demand.mode.is_some_and(|mode| mode.is_managed());
    match situation.record.filter(|record| !record.ended) {
        None if is_wanted => {
            let access = Access::Waiting("recording its machine".to_owned());
            Plan::new(access, situation.claim(Source::InPlace))
        }
        None => {
            let has_ended = situation.record.is_some() && !situation.is_after_rollback;
            let step = (has_ended && situation.copied != Copied::Nothing).then_some(Step::Discard);
            Plan { access: None, step }
        }
        Some(record) if record.machine == *situation.machine => Plan::waiting(format!(
            "the records expect its data here, and the machine has no note of it; {WAYS_OUT}"
        )),
        Some(record) if is_wanted => acquire(situation, record),
        Some(record) => Plan {
            access: None,
            step: stand_by(situation, record),
        },
    }
}

fn pull(record: &VolumeRecord, pass: Pass) -> Step {
    pull_through(None, record, pass)
}

fn pull_through(replica: Option<&MachineId>, record: &VolumeRecord, pass: Pass) -> Step {
    Step::Pull(Pull {
        from: record.machine.clone(),
        replica: replica.cloned(),
        generation: record.generation,
        size: record.size,
        pass,
    })
}

/// The machine's units need a volume that another machine holds.
fn acquire(situation: &Situation<'_>, record: &VolumeRecord) -> Plan {
    let (to, holder) = (situation.machine.clone(), record.machine.short());
    let pass = match situation.copied {
        Copied::Generation(generation, pass) if generation == record.generation => Some(pass),
        _ => None,
    };
    let source = record
        .size
        .map_or(Source::Incoming, |size| Source::Replica { size });
    let announce = |copied| {
        let transfer = Some(Transfer {
            to: to.clone(),
            copied,
        });
        Step::Write(VolumeRecord {
            transfer,
            ..record.clone()
        })
    };
    let transfer = record.transfer.as_ref().filter(|it| it.to == to);
    let claim = |reason| {
        let custody = situation
            .custody
            .claiming(source, Some(record), situation.now);
        Some(Step::Note(custody.because(reason)))
    };
    let mut reason = format!("copying it from machine {holder}");
    let succession = situation.succession;
    let step = match (transfer, pass) {
        (_, Some(Pass::Final)) => claim(Reason::Copy),
        _ if *succession == Succession::Successor(record.generation) => claim(Reason::Failover),
        _ if *succession != Succession::HolderOnline => {
            let newest = succession.newer_replica();
            reason = match newest.map(MachineId::short) {
                Some(newest) => format!("copying the newest replica from machine {newest}"),
                None => format!("its machine {holder} is offline; {WAYS_OUT}"),
            };
            // even a pass that fails says what the replica has
            record
                .size
                .map(|_| pull_through(newest, record, Pass::Live))
        }
        _ if record.failures.contains_key(&to) => {
            reason = format!("cannot copy it: {}", record.failures[&to].problem);
            None
        }
        (None, _) => Some(announce(false)),
        _ if record.released => Some(pull(record, Pass::Final)),
        (_, None) => Some(pull(record, Pass::Live)),
        (Some(transfer), Some(Pass::Live)) if !transfer.copied => Some(announce(true)),
        (Some(_), Some(Pass::Live)) => {
            reason = format!("waiting until its units have stopped on machine {holder}");
            record.size.map(|_| pull(record, Pass::Live))
        }
    };
    Plan {
        access: Some(Access::Revoked(reason)),
        step,
    }
}

/// No unit needs the volume here.
fn stand_by(situation: &Situation<'_>, record: &VolumeRecord) -> Option<Step> {
    let machine = situation.machine;
    if record.transfer.as_ref().is_some_and(|it| it.to == *machine) {
        return Some(Step::Write(VolumeRecord {
            transfer: None,
            ..record.clone()
        }));
    }
    if record.size.is_some() && record.replicas.contains(machine) {
        return Some(pull(record, Pass::Live));
    }
    // without the holder, any copy may be the last one
    let is_spare =
        *situation.succession == Succession::HolderOnline && !situation.is_after_rollback;
    (is_spare && situation.copied != Copied::Nothing).then_some(Step::Discard)
}
