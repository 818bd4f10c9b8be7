//! What a name means to the units of a namespace.
//!
//! | name | in `staging` | in no namespace |
//! |---|---|---|
//! | `db`, `1.db` | `staging--db.service` or nothing | `db.service` |
//! | `test--db` | `test--db.service` | the same |
//! | `default--db` | `db.service` | the same |

use unitfile::UnitFile;

use super::MEMBER;
use crate::Namespace;
use crate::namespace::{in_default, needs_machine_mounts, without_default};
use crate::quadlet::QuadletName;
use crate::requirements::{RESOLVE_NAMES, SECTION};

/// Returns the name that a unit of `namespace` means, as the whole cluster has it. Both are without
/// the domain.
pub fn cluster_name(namespace: Option<&Namespace>, name: &str) -> String {
    with_service(name, |service| {
        match (without_default(service), namespace) {
            (Some(outside), _) => outside.to_owned(),
            (None, Some(namespace)) if !is_absolute(service) => namespace.prefixed(service),
            (None, _) => service.to_owned(),
        }
    })
}

/// Reverses [`cluster_name`]: returns a name that means the same to the units of `namespace`.
pub fn name_in(namespace: Option<&Namespace>, name: &str) -> String {
    with_service(name, |service| match namespace {
        Some(_) if !is_absolute(service) => in_default(service),
        _ => service.to_owned(),
    })
}

/// Whether a unit gets the names even if it does not mention them.
///
/// In a namespace, that is the default: the machine's own resolver may know the names of no namespace.
pub fn are_requested(file: &UnitFile) -> bool {
    let choice = file.values(SECTION, RESOLVE_NAMES).last();
    if choice.is_some_and(|value| !value.trim().is_empty()) {
        return file.is_enabled(SECTION, RESOLVE_NAMES);
    }
    Namespace::of(file).is_some()
        && (QuadletName::of(file).is_some() || !needs_machine_mounts(file))
}

/// Whether the last label of a name means the same in all namespaces.
fn is_absolute(service: &str) -> bool {
    service.is_empty() || service == MEMBER || Namespace::of_name(service).is_some()
}

/// Replaces the last label of a name.
fn with_service(name: &str, replace: impl FnOnce(&str) -> String) -> String {
    let (labels, service) = name.split_at(name.rfind('.').map_or(0, |dot| dot + 1));
    labels.to_owned() + &replace(service)
}
