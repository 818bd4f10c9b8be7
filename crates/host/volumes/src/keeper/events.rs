//! The events that a keeper records.

use std::time::Duration;

use model::event::{Event, EventKind};
use model::volume::{HAS_MOVED, Replica, VolumeName, VolumeRecord};
use volume_plan::{Claim, LossMeter, Reason, Source};

use crate::{Volumes, unix_time};

fn event(kind: EventKind, volumes: &Volumes, name: &VolumeName, reason: &str) -> Event {
    let event = Event::new(kind)
        .on_machine(&volumes.machine)
        .with_reason(format!("{name} {reason}"));
    match volumes.ledger.get(name).unit {
        Some(unit) => event.for_unit(&unit),
        None => event,
    }
}

/// Returns the event for this machine's claim, with which it takes a volume over or replaces its
/// data. `record` is the record before the claim. None if the units keep the same data on the same
/// machine.
pub(super) fn of_claim(
    volumes: &Volumes,
    name: &VolumeName,
    record: Option<&VolumeRecord>,
    claim: Option<Claim>,
    replica: Option<&Replica>,
) -> Option<Event> {
    let previous = record
        .map(|record| &record.machine)
        .filter(|holder| **holder != volumes.machine);
    let reason = match (claim?.source, claim?.reason, previous) {
        (_, Reason::Copy, Some(previous)) => format!("{HAS_MOVED} {}", previous.short()),
        (_, Reason::Failover, _) if record?.is_complete(claim?.base) => {
            "continues with its replica, which has all writes".to_owned()
        }
        (Source::Replica { .. }, Reason::Failover | Reason::Choice, _) => {
            let lease = volumes.membership().ok()?.ttl;
            let age = replica.map(|replica| {
                // bound the loss: the holder wrote nothing while it was down or without a majority
                let loss = replica.loss.map_or(Duration::MAX, |loss| {
                    loss + LossMeter::detection_time(lease)
                });
                loss.min(unix_time().abs_diff(replica.complete_until))
                    .as_secs()
                    + 1
            });
            let missing = age.map_or("later writes".to_owned(), |seconds| {
                format!("what was written in the last {seconds} s at most")
            });
            format!("continues with its replica, which lacks {missing}")
        }
        (Source::Restored | Source::Subvolume { .. }, Reason::Choice, _) => {
            "was replaced by an operator".to_owned()
        }
        (Source::InPlace, _, Some(_)) if record.is_some_and(|record| !record.ended) => {
            "continues with what this machine has".to_owned()
        }
        _ => return None,
    };
    Some(event(EventKind::VolumeChanged, volumes, name, &reason))
}

pub(crate) fn of_failure(volumes: &Volumes, name: &VolumeName, problem: &str) -> Event {
    event(
        EventKind::VolumeCopyFailed,
        volumes,
        name,
        &format!("cannot be copied: {problem}"),
    )
}

pub(crate) fn of_other_writers(volumes: &Volumes, name: &VolumeName, reason: String) -> Event {
    event(EventKind::OtherWriters, volumes, name, "").with_reason(reason)
}
