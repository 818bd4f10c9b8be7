//! What a namespace has changed in a stored unit file.

use unitfile::UnitFile;

use super::{MARK, Namespace};
use crate::requirements::{NAMESPACE, SECTION};

impl Namespace {
    /// The namespace of a stored unit.
    pub fn of(file: &UnitFile) -> Option<Namespace> {
        file.values(SECTION, NAMESPACE).last()?.parse().ok()
    }
}

/// Whether a service must not get its own Linux mount namespace: it has `PrivateMounts=no`, or it
/// runs podman. The mounts of one podman command would be hidden from the service's other commands.
pub fn needs_machine_mounts(file: &UnitFile) -> bool {
    let has_choice = file.values("Service", "PrivateMounts").next().is_some();
    (has_choice && !file.is_enabled("Service", "PrivateMounts"))
        || file
            .section("Service")
            .any(|it| it.value.contains("podman"))
}

/// Returns a stored file as its author wrote it: without the prefix and the options of its namespace.
#[must_use]
pub fn as_written(file: &UnitFile) -> UnitFile {
    let Some(namespace) = Namespace::of(file) else {
        return file.clone();
    };
    let (prefix, mut is_marked) = (namespace.prefixed(""), false);
    let mut options = file.without(SECTION, NAMESPACE).options().to_vec();
    // the options that the namespace has added to `[Service]` begin with the mark
    options.retain(|option| {
        is_marked |= option.name == MARK;
        !is_marked || option.section != "Service"
    });
    for option in &mut options {
        option.value = option.value.replace(&prefix, "");
    }
    UnitFile::from_options(options).unwrap_or_else(|_| file.clone())
}
