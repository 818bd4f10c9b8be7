//! Recognizes a *harmless* change: one that certainly gets neither a warning nor a refusal. For any
//! other change, the guards look at all units.

use model::{Cluster, DesiredState, Namespace, Requirements, glob};
use unitfile::UnitName;

use crate::effects::options;
use crate::{Change, Edit};

/// Whether a change certainly gets neither a warning nor a refusal.
pub fn is_harmless(cluster: &Cluster, change: &Change) -> bool {
    let is_harmless = |edit: &Edit| {
        is_harmless_for_its_unit(cluster, edit)
            && !edit
                .unit()
                .is_some_and(|unit| may_affect_others(cluster, unit))
    };
    change.edits.iter().all(is_harmless) && !destroys_dependency(cluster, change)
}

/// Whether a unit has followers, or a namespace. What systemd does with other units matters only at
/// the boundary of a namespace.
fn may_affect_others(cluster: &Cluster, unit: &UnitName) -> bool {
    let mut followed = cluster.followers.keys();
    Namespace::of_name(unit.as_str()).is_some()
        || followed.any(|pattern| glob::matches(pattern, unit.as_str()))
}

/// Whether a unit would stop with one that the change destroys.
fn destroys_dependency(cluster: &Cluster, change: &Change) -> bool {
    let destroyed = change.destroyed();
    let mut needed = cluster
        .units
        .values()
        .filter(|unit| !destroyed.contains(unit.name.as_str()))
        .flat_map(|unit| unit.requirements.iter().flat_map(|it| &it.stops_with));
    !destroyed.is_empty() && needed.any(|unit| destroyed.contains(unit.as_str()))
}

fn is_harmless_for_its_unit(cluster: &Cluster, edit: &Edit) -> bool {
    match edit {
        Edit::Destroy(unit) => options(cluster, unit).is_none_or(|it| it.domains.is_empty()),
        Edit::Interrupt(_) | Edit::SetState(_, DesiredState::Inactive) => true,
        Edit::SetState(unit, _) if cluster.targets.contains_key(unit) => true,
        Edit::SetState(unit, _) => options(cluster, unit).is_some_and(is_harmless_on_any_machine),
        Edit::Store(unit, file, _) => {
            let new = Requirements::from_unit_file(unit, file);
            is_harmless_on_any_machine(&new)
                && options(cluster, unit).is_none_or(|old| !old.sticky && !claims_differ(old, &new))
        }
        Edit::Credential(name) => Namespace::of_name(name).is_none(),
        _ => false,
    }
}

/// Whether two versions keep different things from other units. The new one could drive those off
/// its machine.
fn claims_differ(old: &Requirements, new: &Requirements) -> bool {
    old.conflicts != new.conflicts
        || old.ports != new.ports
        || old.domains != new.domains
        || old.max_per_machine != new.max_per_machine
}

fn is_harmless_on_any_machine(options: &Requirements) -> bool {
    options.namespace.is_none() && options.volumes.is_none() && options.replaces.is_empty()
}
