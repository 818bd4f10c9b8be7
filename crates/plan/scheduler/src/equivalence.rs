//! Units that no machine can tell apart: if one of them fits nowhere, neither do the others.

use model::Resources;
use model::quadlet::PodmanVersion;
use smallvec::SmallVec;

use crate::snapshot::{PatternKey, SelectorKey, Snapshot, UnitKey};

/// Everything about a unit that decides whether a machine may run it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EquivalenceClass {
    selector: SelectorKey,
    conflicts: Box<[PatternKey]>,
    matched_by: SmallVec<[PatternKey; 2]>,
    max_per_machine: Option<(PatternKey, u32)>,
    reservation: Resources,
    podman: Option<PodmanVersion>,
    has_files: bool,
}

impl EquivalenceClass {
    /// Returns the class of a unit. `None` for units that are alone in their class, because rules
    /// mention them by name.
    pub(crate) fn new(snapshot: &Snapshot, unit: UnitKey) -> Option<Self> {
        let entry = &snapshot.units[unit];
        let spec = entry.spec.as_ref()?;
        let requirements = spec.requirements.as_ref()?;
        let mut matched_by = spec.matched_by.iter();
        let name = &snapshot.units[unit].name;
        let mut own_units = snapshot.own_units.values();
        let is_unique = requirements.machine_id.is_some()
            || !requirements.addresses.is_empty()
            || own_units.any(|units| units.contains_key(name))
            || !spec.peers.is_empty()
            || snapshot.has_managed_volume(unit)
            || !spec.replaces.is_empty()
            || !entry.failed_attempts.is_empty()
            || matched_by.any(|&pattern| !snapshot.patterns[pattern].replacers.is_empty());
        if is_unique {
            return None;
        }
        Some(EquivalenceClass {
            selector: spec.selector?,
            conflicts: spec.conflicts.clone(),
            matched_by: spec.matched_by.clone(),
            max_per_machine: spec.siblings.zip(requirements.max_per_machine),
            reservation: requirements.reservation,
            podman: requirements.podman,
            has_files: requirements.files.is_some(),
        })
    }
}
