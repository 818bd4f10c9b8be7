//! The plan of a machine whose directory has a generation.

use model::volume::{Access, OldKind, VolumeRecord};

use crate::{Custody, Directory, Plan, Situation, Source, Stamp, Step};

/// The ways out when the valid directory cannot be found.
pub(crate) const WAYS_OUT: &str = "\"fleetctl volume restore\" continues with a backup, \"fleetctl volume \
                                   adopt\" with what this machine has, or with --empty without data";

pub(crate) fn plan(situation: &Situation<'_>, held: Stamp) -> Plan {
    let custody = situation.custody;
    let Some(record) = situation.record.filter(|record| !held.is_after(record)) else {
        if custody.released {
            return wait_for_next_holder();
        }
        let access = Access::Waiting("correcting its restored record".to_owned());
        return Plan::new(access, Step::Write(situation.record_for(held)));
    };
    if record.machine != *situation.machine || Stamp::of(record) != held {
        return retire(situation, record, held);
    }
    if record.ended {
        return Plan {
            access: None,
            step: Some(Step::Note(Custody::default())),
        };
    }
    match (record.released, custody.released) {
        (false, false) => keep(situation, record),
        (false, true) => wait_for_next_holder(),
        (true, _) if situation.demand.mode.is_some() => {
            let access = Access::Waiting("ending its move".to_owned());
            Plan::new(access, situation.claim(Source::InPlace))
        }
        (true, is_noted) => Plan {
            step: (!is_noted).then_some(Step::Note(Custody {
                released: true,
                ..*custody
            })),
            ..Plan::waiting("moving to another machine")
        },
    }
}

fn wait_for_next_holder() -> Plan {
    Plan::waiting(format!(
        "the records were restored to a time before its move, and the machine with the latest data is \
         offline; {WAYS_OUT}"
    ))
}

/// Another directory has become the valid one.
fn retire(situation: &Situation<'_>, record: &VolumeRecord, held: Stamp) -> Plan {
    let next = Stamp {
        generation: held.generation + 1,
        ..held
    };
    let is_copied = situation.custody.released && Stamp::of(record) == next && record.is_copy;
    let kind = if is_copied {
        OldKind::Moved
    } else {
        OldKind::Replaced
    };
    let reason = format!("machine {} has its latest data", record.machine.short());
    situation.when_down(Access::Revoked(reason), Step::SetAside(kind))
}

/// The machine has the valid directory.
fn keep(situation: &Situation<'_>, record: &VolumeRecord) -> Plan {
    let Situation {
        custody, demand, ..
    } = *situation;
    let waiting = |reason: &str| Access::Waiting(reason.to_owned());
    match (situation.directory, custody.size) {
        (Directory::Missing, Some(size)) => {
            return Plan::new(waiting("mounting its image"), Step::Mount(size));
        }
        (Directory::Missing, None) => {
            return Plan::waiting(format!("its directory has disappeared; {WAYS_OUT}"));
        }
        (Directory::Present, _) => {}
    }
    if !demand.has_units && record.transfer.as_ref().is_some_and(|it| it.copied) {
        let released = VolumeRecord {
            released: true,
            ..record.clone()
        };
        return Plan::new(waiting("moving to another machine"), Step::Write(released));
    }
    if situation.is_after_rollback {
        return Plan::waiting("other machines may be about to correct its restored record");
    }
    let converting = Access::Revoked("preparing it for its VolumeMode=".to_owned());
    match demand.mode.map(|mode| (mode, mode.size(), custody.size)) {
        Some((_, Some(size), None)) => return situation.when_down(converting, Step::Pack(size)),
        Some((_, None, Some(_))) => return situation.when_down(converting, Step::Unpack),
        Some((_, Some(size), Some(present))) if size > present => {
            return Plan::new(Access::Granted, Step::Mount(size));
        }
        Some((mode, ..)) if !mode.is_managed() => {
            let ended = VolumeRecord {
                ended: true,
                ..record.clone()
            };
            return Plan::new(Access::Granted, Step::Write(ended));
        }
        _ => {}
    }
    let mut next = VolumeRecord {
        size: custody.size,
        ..record.clone()
    };
    if custody.size.is_none() {
        next.replicas.clear();
    } else if let Some(replicas) = situation.replicas {
        next.replicas.clone_from(replicas);
    }
    next.failures
        .retain(|_, failure| situation.now < failure.until);
    Plan {
        access: Some(Access::Granted),
        step: (next != *record).then_some(Step::Write(next)),
    }
}
