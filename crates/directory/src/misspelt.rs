//! Finds typing errors in `After=` and `Before=`. systemd ignores an order with a unit that does not
//! exist, and so does a deployment: a web server would not wait for its migration.

use std::collections::{BTreeMap, BTreeSet};

use fleet::Cluster;
use unitfile::{UnitName, expand_specifiers};

use crate::DesiredUnit;

/// The number of wrong letters up to which a name counts as misspelt. Other names are of the machines'
/// own units.
const MAX_DISTANCE: usize = 2;
/// Shorter names are all similar.
const MIN_LENGTH: usize = 5;
/// How many unknown names are compared with all units.
const MAX_NAMES: usize = 20;

/// A warning for each unknown name that resembles the name of one of the units.
pub(crate) fn misspelt_order(
    units: &BTreeMap<UnitName, DesiredUnit>,
    cluster: &Cluster,
) -> Vec<String> {
    let mut unknown = BTreeSet::new();
    for unit in units.values().filter(|unit| !unit.name.is_template()) {
        let values = ["After", "Before"]
            .into_iter()
            .flat_map(|it| unit.file.values("Unit", it));
        let names = values.flat_map(str::split_whitespace);
        let names = names.flat_map(|name| UnitName::parse(&expand_specifiers(name, &unit.name)));
        unknown
            .extend(names.filter(|it| !units.contains_key(it) && !cluster.units.contains_key(it)));
    }
    let warning = |name: &UnitName| {
        let is_similar = |other: &&UnitName| {
            let distance = strsim::osa_distance(other.prefix(), name.prefix());
            other.suffix() == name.suffix()
                && other.prefix().len() >= MIN_LENGTH
                && (1..=MAX_DISTANCE).contains(&distance)
        };
        let similar = units.keys().find(is_similar)?;
        Some(format!(
            "WARNING: After= or Before= names {name}, which orders nothing in this set; did you mean {similar}?"
        ))
    };
    unknown.iter().take(MAX_NAMES).filter_map(warning).collect()
}
