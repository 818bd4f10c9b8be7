//! Recognizes the everyday changes that no guard objects to. For any other change, the
//! guards look at all units.

use model::{Cluster, DesiredState, Namespace, Requirements, glob};
use unitfile::UnitName;

use crate::effects::options;
use crate::{Change, Edit};

/// Whether a change certainly gets neither a warning nor a refusal.
pub fn is_contained(cluster: &Cluster, change: &Change) -> bool {
    let is_untied = |unit: &UnitName| {
        // what systemd does with other units matters only at the boundary of a namespace
        Namespace::of_name(unit.as_str()).is_none()
            && !cluster
                .followers
                .keys()
                .any(|pattern| glob::matches(pattern, unit.as_str()))
    };
    change
        .edits
        .iter()
        .all(|edit| is_plain(cluster, edit) && edit.unit().is_none_or(is_untied))
        && !destroys_dependency(cluster, change)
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

/// Whether an edit is harmless, provided that its unit is in no namespace and has no followers.
fn is_plain(cluster: &Cluster, edit: &Edit) -> bool {
    match edit {
        Edit::Destroy(unit) => options(cluster, unit).is_none_or(|it| it.domains.is_empty()),
        Edit::Interrupt(_) | Edit::SetState(_, DesiredState::Inactive) => true,
        Edit::SetState(unit, _) if cluster.targets.contains_key(unit) => true,
        Edit::SetState(unit, _) => options(cluster, unit).is_some_and(is_free_to_place),
        Edit::Store(unit, file, _) => {
            let new = Requirements::from_unit_file(unit, file);
            // a unit that is placed already could drive others off its machine with new rules
            let keeps_placement_rules = |old: &Requirements| {
                !old.sticky
                    && (
                        &old.conflicts,
                        &old.ports,
                        &old.domains,
                        old.max_per_machine,
                    ) == (
                        &new.conflicts,
                        &new.ports,
                        &new.domains,
                        new.max_per_machine,
                    )
            };
            is_free_to_place(&new) && options(cluster, unit).is_none_or(keeps_placement_rules)
        }
        Edit::Credential(name) => Namespace::of_name(name).is_none(),
        _ => false,
    }
}

/// Whether a unit has no namespace, volumes or `Replaces=`, so that it may come to any machine
/// without a warning.
fn is_free_to_place(options: &Requirements) -> bool {
    options.namespace.is_none() && options.volumes.is_none() && options.replaces.is_empty()
}
