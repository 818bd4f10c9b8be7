//! Finds typing errors in `After=` and `Before=`, and in DNS names. systemd ignores an order with a unit
//! that does not exist, and so does a deployment: a web server would not wait for its migration.

use std::collections::{BTreeMap, BTreeSet};

use api_types::warning::{Warning, WarningKind};
use model::deployment::Content;
use model::names::{DOMAIN, cluster_name, label_of, mentioned_labels};
use model::{Cluster, Namespace};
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
) -> Vec<Warning> {
    let mut unknown = BTreeSet::new();
    for unit in units.values().filter(|unit| !unit.name.is_template()) {
        let values = ["After", "Before"]
            .into_iter()
            .flat_map(|option| unit.file.values("Unit", option));
        let names = values.flat_map(str::split_whitespace);
        let names = names.flat_map(|name| UnitName::parse(&expand_specifiers(name, &unit.name)));
        unknown.extend(
            names.filter(|name| !units.contains_key(name) && !cluster.units.contains_key(name)),
        );
    }
    let warning = |name: &UnitName| {
        let is_similar = |other: &&UnitName| {
            let distance = strsim::osa_distance(other.prefix(), name.prefix());
            other.suffix() == name.suffix()
                && other.prefix().len() >= MIN_LENGTH
                && (1..=MAX_DISTANCE).contains(&distance)
        };
        let similar = units.keys().find(is_similar)?;
        Some(WarningKind::UnknownName.says(format!(
            "After= or Before= names {name}, which orders nothing in this set; did you mean {similar}?"
        )))
    };
    unknown.iter().take(MAX_NAMES).filter_map(warning).collect()
}

/// A warning for each DNS name in the unit files that no unit has after the deployment.
pub(crate) fn unknown_names(
    units: &BTreeMap<UnitName, DesiredUnit>,
    content: &Content,
    cluster: &Cluster,
) -> Vec<Warning> {
    let mut mentioned: BTreeMap<String, &UnitName> = BTreeMap::new();
    for unit in units.values() {
        for label in unit
            .file
            .options()
            .iter()
            .flat_map(|option| mentioned_labels(&option.value))
        {
            let label = cluster_name(Namespace::of(&unit.file).as_ref(), &label);
            mentioned.entry(label).or_insert(&unit.name);
        }
    }
    if mentioned.is_empty() {
        return Vec::new();
    }
    let stays = |name: &&UnitName| {
        content
            .unit(name.as_str())
            .is_none_or(|unit| unit.exists_afterwards())
    };
    let names = units.keys().chain(cluster.units.keys().filter(stays));
    let known: BTreeSet<String> = names.filter_map(label_of).collect();
    mentioned.retain(|label, _| !known.contains(label));
    let warning = |(label, unit): (&String, &&UnitName)| {
        let distances = known
            .iter()
            .map(|candidate| (strsim::osa_distance(candidate, label), candidate));
        let similar = distances
            .min()
            .filter(|(distance, candidate)| *distance <= MAX_DISTANCE.min(candidate.len() / 2));
        let hint = similar.map_or_else(String::new, |(_, similar)| {
            format!("; did you mean {similar}.{DOMAIN}?")
        });
        WarningKind::UnknownName.says(format!(
            "{unit} uses {label}.{DOMAIN}, but no service or socket has this name{hint}"
        ))
    };
    mentioned.iter().take(MAX_NAMES).map(warning).collect()
}
