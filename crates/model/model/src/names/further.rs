//! `NameCheck=`: names that lead to the instances which pass a further check, such as the primary of a
//! database. Such a name takes the place of a unit's own name with the same label.

use std::collections::BTreeSet;

use super::cluster_name;
use crate::endpoints::UnitCopy;

impl UnitCopy<'_> {
    /// The further names that the running version can have, each with whether it has the name now.
    /// The unit keeps its names while it is not ready: a primary is the only one until it has
    /// stopped.
    pub(super) fn further_names(&self) -> impl Iterator<Item = (String, bool)> {
        let checks = self.requirements.health_check.iter();
        checks.flat_map(|check| check.names.keys()).map(|name| {
            let has_passed = self
                .state
                .health
                .as_ref()
                .is_some_and(|health| health.names.contains(name));
            (
                cluster_name(self.requirements.namespace.as_ref(), name),
                has_passed,
            )
        })
    }
}

/// The further names of all copies.
pub(super) fn declared(copies: &[UnitCopy<'_>]) -> BTreeSet<String> {
    copies
        .iter()
        .flat_map(UnitCopy::further_names)
        .map(|(name, _)| name)
        .collect()
}
