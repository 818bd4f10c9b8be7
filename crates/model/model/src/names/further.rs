//! `NameCheck=`: names that lead to the instances which pass a further check, such as the primary of a
//! database. Such a name takes the place of a unit's own name with the same label.

use std::collections::BTreeSet;

use super::cluster_name;
use crate::Requirements;
use crate::endpoints::UnitCopy;

impl UnitCopy<'_> {
    /// The further names that the running version can have, each with whether it has the name now.
    /// The unit keeps its names while it is not ready: a primary is the only one until it has
    /// stopped.
    pub(super) fn further_names(&self) -> impl Iterator<Item = (String, bool)> {
        names(&self.requirements).map(|(check, name)| {
            let mut health = self.state.health.iter();
            (name, health.any(|health| health.names.contains(check)))
        })
    }
}

/// The further names of a version: as its file has them, and with its namespace.
pub(super) fn names(requirements: &Requirements) -> impl Iterator<Item = (&String, String)> {
    let checks = requirements.health_check.iter();
    let names = checks.flat_map(|check| check.names.keys());
    names.map(|name| (name, cluster_name(requirements.namespace.as_ref(), name)))
}

/// The further names of all copies.
pub(super) fn declared(copies: &[UnitCopy<'_>]) -> BTreeSet<String> {
    copies
        .iter()
        .flat_map(UnitCopy::further_names)
        .map(|(name, _)| name)
        .collect()
}
