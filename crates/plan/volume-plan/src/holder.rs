//! The plan of a machine that has, or has had, the valid directory of a volume.
//!
//! The *generation* rises whenever another directory becomes the valid one. The machine compares
//! the generation in its *custody*, a note on its own disk, with that in the cluster's record. For
//! a move, it *releases* the volume: first in the record, and then in its custody. The custody's
//! *branch* tells apart two generations that restored records have given the same number.
//!
//! A replicated volume is *packed* into an image, and only then has a size. Units may use it once
//! it is *open*: writable, and under the guard. Each plan also says what the units may do:
//! `Waiting` delays their start, and `Revoked` also stops them.

use model::volume::{Access, OldKind, VolumeRecord};

use crate::{Custody, Directory, Plan, Situation, Stamp, Step};

/// The ways out when the valid directory cannot be found.
pub(crate) const WAYS_OUT: &str = "\"fleetctl volume restore\" continues with a backup, \"fleetctl volume \
                                   adopt\" with the newest data that is left, or with --empty without data";

/// Plans the next step. `held` identifies the generation in this machine's custody.
pub(crate) fn plan(situation: &Situation<'_>, held: Stamp) -> Plan {
    let custody = situation.custody;
    // a record that is missing or behind the disk was lost or restored
    let Some(record) = situation.record.filter(|record| !held.is_after(record)) else {
        if custody.released {
            return wait_for_next_holder();
        }
        let access = Access::Waiting("correcting its restored record".to_owned());
        return Plan::new(
            access,
            Step::Write(situation.record_for(held.with_all_writes(custody.branch), None)),
        );
    };
    if record.machine != *situation.machine || Stamp::of(record) != held {
        return retire(situation, record, held);
    }
    // the volume is no longer managed: forget the custody, and leave the directory in place
    if record.ended {
        return Plan {
            access: None,
            step: Some(Step::Note(Custody::default())),
        };
    }
    if let Some(plan) = find_directory(situation, record) {
        return plan;
    }
    match (record.released, custody.released) {
        (false, false) => keep(situation, record),
        // the record was restored to a time before the release
        (false, true) => wait_for_next_holder(),
        // units are assigned here again, so take the volume back
        (true, _) if situation.demand.has_assigned_units() => {
            let access = Access::Waiting("ending its move".to_owned());
            Plan::new(access, situation.claim_in_place())
        }
        // released in the record; note that in the custody too
        (true, false) => Plan {
            step: Some(Step::Note(Custody {
                released: true,
                ..*custody
            })),
            ..Plan::waiting("moving to another machine")
        },
        // fully released; wait for the next holder to claim the volume
        (true, true) => Plan {
            step: maintain(situation, record),
            ..Plan::waiting("moving to another machine")
        },
    }
}

/// Mounts the image, and keeps the record true about whether the directory exists. None if the
/// directory is usable.
fn find_directory(situation: &Situation<'_>, record: &VolumeRecord) -> Option<Plan> {
    let is_packed = situation.custody.has_image();
    // the step that sets `lost` in the record; `None` if the record says so already
    let record_loss = |lost| {
        (record.lost != lost).then(|| {
            Step::Write(VolumeRecord {
                lost,
                ..record.clone()
            })
        })
    };
    let (access, step) = match situation.directory {
        _ if is_packed && situation.image.is_none() => (
            Access::Revoked(format!("its image has disappeared; {WAYS_OUT}")),
            record_loss(true),
        ),
        Directory::Broken => (
            Access::Revoked(format!("its image is unusable; {WAYS_OUT}")),
            record_loss(true).or(Some(Step::Mount)),
        ),
        Directory::Missing if is_packed => (
            Access::Waiting("mounting its image".to_owned()),
            Some(Step::Mount),
        ),
        Directory::Missing => (
            Access::Waiting(format!("its directory has disappeared; {WAYS_OUT}")),
            record_loss(true),
        ),
        Directory::Present | Directory::Misplaced if !record.lost => return None,
        Directory::Present | Directory::Misplaced => (
            Access::Waiting("recording that its data is back".to_owned()),
            record_loss(false),
        ),
    };
    Some(Plan {
        access: Some(access),
        step,
    })
}

fn wait_for_next_holder() -> Plan {
    Plan::waiting(format!(
        "the records were restored to a time before its move, and the machine with the latest data is \
         offline; {WAYS_OUT}"
    ))
}

/// Sets this machine's directory aside, because another directory has become the valid one.
fn retire(situation: &Situation<'_>, record: &VolumeRecord, held: Stamp) -> Plan {
    let Custody {
        released, branch, ..
    } = *situation.custody;
    let is_copied = released && record.lineage().includes(held.with_all_writes(branch));
    let kind = if is_copied {
        OldKind::Moved
    } else {
        OldKind::Replaced
    };
    let reason = format!("machine {} has its latest data", record.machine.short());
    situation.when_down(Access::Revoked(reason), Step::SetAside(kind))
}

/// Plans for a machine that has the valid directory.
fn keep(situation: &Situation<'_>, record: &VolumeRecord) -> Plan {
    let Situation {
        custody, demand, ..
    } = *situation;
    let waiting = |reason: &str| Access::Waiting(reason.to_owned());
    let next_holder_has_copy = record
        .transfer
        .as_ref()
        .is_some_and(|transfer| transfer.copied);
    // `has_units` outlasts the assignment: it is true until the unit files are removed
    if !demand.has_units && next_holder_has_copy {
        let released = VolumeRecord {
            released: true,
            // record the current size: the directory may have been packed a moment ago
            size: custody.size.min(situation.image),
            ..record.clone()
        };
        return Plan::new(waiting("moving to another machine"), Step::Write(released));
    }
    if situation.is_after_rollback {
        return Plan::waiting("other machines may be about to correct its restored record");
    }
    let converting = Access::Revoked("preparing it for its VolumeMode=".to_owned());
    // Compare the wanted size with the present one. Only a volume that is packed into an image has
    // a size.
    match demand.mode.map(|mode| (mode, mode.size(), custody.size)) {
        Some((_, Some(size), None)) => return situation.when_down(converting, Step::Pack(size)),
        Some((_, None, Some(_))) => return situation.when_down(converting, Step::Unpack),
        Some(_) if situation.directory == Directory::Misplaced => {
            // wait without revoking access: the rollout stops the previous version when its turn
            // comes
            return situation
                .when_down(waiting("moving its mount for DynamicUser="), Step::Relocate);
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
    if record.last_snapshot.is_some() && (demand.has_units || !situation.is_open) {
        // `last_snapshot` promises that a snapshot has all writes up to a clean shutdown. The
        // machine is back, so remove that promise before the units write again.
        let reopened = VolumeRecord {
            last_snapshot: None,
            ..record.clone()
        };
        return Plan::new(waiting("opening it for writing"), Step::Write(reopened));
    }
    if custody.has_image() && !situation.is_open {
        return Plan::new(waiting("opening it for writing"), Step::Open);
    }
    Plan {
        access: Some(Access::Granted),
        step: maintain(situation, record),
    }
}

/// Keeps the record up to date, and lets the image grow. A move that is stuck may wait for both.
fn maintain(situation: &Situation<'_>, record: &VolumeRecord) -> Option<Step> {
    // limit the size to that of the image: after a takeover, the custody has the size of the
    // previous holder's image
    let size = situation.custody.size.min(situation.image);
    // a volume that was released as a plain directory stays one in the record, because the next
    // machine relies on that
    let size = size.filter(|_| !record.released || record.has_image());
    let mut next = VolumeRecord {
        size,
        ..record.clone()
    };
    if size.is_none() {
        next.replicas.clear();
        next.departed.clear();
        next.in_sync = None;
    } else if let Some(replicas) = situation.replicas {
        next.replicas.clone_from(replicas);
    }
    if situation.demand.has_assigned_units() {
        next.keep_replaced = situation.demand.keep_replaced;
    }
    let next_machine = record.transfer.as_ref().map(|transfer| &transfer.to);
    // `rebuilding` is the one machine that may delete its snapshots to make room for a full copy.
    // Its turn ends when it is neither a replica nor the next holder. An empty list of replicas
    // does not count: a restore clears the list, and the machine may not have seen that yet.
    next.rebuilding.take_if(|machine| {
        !next.replicas.is_empty()
            && !next.replicas.contains(machine)
            && Some(&*machine) != next_machine
    });
    next.failures
        .retain(|_, failure| situation.now < failure.until);
    if next != *record {
        return Some(Step::Write(next));
    }
    let (present, wanted) = (size?, situation.growth?);
    (wanted > present).then_some(Step::Grow(wanted))
}
