//! Which states of a volume may be deleted.
//!
//! A *state* is the volume's data at one point of its history, and the *tip* of a lineage is its
//! latest state. A state is deleted only if a complete state descends from it, or an operator
//! deletes it or has given it a lifetime.

use std::time::Duration;

use model::Cluster;
use model::volume::{Fidelity, Lineage, OldDirectory, OldKind, State, VolumeName};

/// Whether a machine must set its newest snapshot aside before the tip of `successor` takes its
/// place. `old` is what the machine has already set aside. A damaged directory may have the
/// same state as the snapshot that has renewed it, but not the same data.
pub fn must_set_aside(
    snapshot: State,
    fidelity: Fidelity,
    successor: &Lineage,
    old: &[OldDirectory],
) -> bool {
    let is_as_good =
        |directory: &OldDirectory| !directory.damaged || fidelity == Fidelity::Different;
    let kept = old
        .iter()
        .filter(|directory| directory.kind == OldKind::Replaced && is_as_good(directory));
    let mut kept = kept.filter_map(|directory| directory.state);
    !successor.includes(snapshot) && !kept.any(|state| state.includes(snapshot))
}

/// Returns the directories from earlier moves that a machine no longer needs, because it has just
/// set aside the tip of `successor`, which descends from them.
pub fn superseded<'a>(old: &'a [OldDirectory], successor: &Lineage) -> Vec<&'a OldDirectory> {
    let is_ancestor = |state: State| state != successor.tip() && successor.includes(state);
    let moved = old
        .iter()
        .filter(|directory| directory.kind == OldKind::Moved);
    moved
        .filter(|directory| directory.state.is_some_and(is_ancestor))
        .collect()
}

/// What was set aside, and may be deleted now. A wrong clock only changes when that happens.
pub fn expired<'a>(
    cluster: &Cluster,
    name: &VolumeName,
    old: &'a [OldDirectory],
    now: Duration,
) -> Vec<&'a OldDirectory> {
    let record = cluster.volumes.all.get(name);
    let record = record.filter(|_| cluster.has_valid_directory(name));
    let is_due = |directory: &&OldDirectory| {
        directory
            .expires(record)
            .is_some_and(|time| time <= now.as_secs())
    };
    old.iter().filter(is_due).collect()
}
