//! The volumes that must fail over to the same machine.

use std::collections::BTreeSet;

use unitfile::UnitName;

use super::VolumeName;
use crate::{Requirements, glob};

/// A unit with its options.
pub type Tied<'a> = (&'a UnitName, &'a Requirements);

/// The units of a volume, and those that `MachineOf=` or another volume keeps beside them.
#[derive(Debug)]
pub struct Ties<'a>(Vec<Tied<'a>>);

impl<'a> Ties<'a> {
    /// Finds the ties of a volume among the units of its machine.
    pub fn find(volume: &VolumeName, units: impl IntoIterator<Item = Tied<'a>>) -> Self {
        let (mut tied, mut others): (Vec<_>, Vec<_>) = units
            .into_iter()
            .filter(|(_, requirements)| !requirements.global)
            .partition(|(_, requirements)| requirements.volume_names().contains(volume));
        let mut next = 0;
        while let Some(&unit) = tied.get(next) {
            tied.extend(others.extract_if(.., |other| are_tied(unit, *other)));
            next += 1;
        }
        Ties(tied)
    }

    /// The options of the units.
    pub fn requirements(&self) -> impl Iterator<Item = &'a Requirements> {
        self.0.iter().map(|(_, requirements)| *requirements)
    }

    /// The replicated volumes of the units.
    pub fn replicated(&self) -> BTreeSet<&'a VolumeName> {
        let volumes = self
            .requirements()
            .filter_map(|requirements| requirements.volumes.as_deref());
        let replicated = volumes.filter(|volumes| volumes.mode.is_replicated());
        replicated.flat_map(|volumes| &volumes.names).collect()
    }

    /// Whether the units stay assigned to a lost machine, whatever replicas there are.
    pub fn are_pinned(&self) -> bool {
        self.requirements()
            .any(|requirements| requirements.sticky || requirements.machine_id.is_some())
    }
}

fn are_tied(one: Tied<'_>, other: Tied<'_>) -> bool {
    let follows = |(_, follower): Tied<'_>, (name, _): Tied<'_>| {
        let mut patterns = follower.peers.iter().map(|peer| peer.pattern());
        patterns.any(|pattern| glob::matches(&pattern, name.as_str()))
    };
    let ((_, ours), (_, theirs)) = (one, other);
    let is_shared = |name| theirs.volume_names().contains(name);
    follows(one, other)
        || follows(other, one)
        || ours.peers.iter().any(|peer| theirs.peers.contains(peer))
        || ours.volume_names().iter().any(is_shared)
}
