//! What systemd does with other units when one starts or stops, as systemd.unit(5) describes it.

use std::collections::{BTreeMap, BTreeSet};

use model::Cluster;
use model::requirements::stop_dependencies;
use unitfile::{UnitFile, UnitName, expand_specifiers};

use crate::file;

/// How one unit acts on another on the same machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Relation {
    /// Its start starts the other.
    Starts,
    /// Its stop stops the other.
    Stops,
    /// Its start stops the other.
    Conflicts,
}

/// The options by which a unit acts on the units that it names, as relation, section and option
/// names. With `Wants=db.service` in `web.service`, web starts db.
const FORWARD: [(Relation, &str, &str); 4] = [
    (
        Relation::Starts,
        "Unit",
        "Wants Requires BindsTo BindTo Upholds",
    ),
    (Relation::Stops, "Unit", "PropagatesStopTo"),
    (Relation::Stops, "Install", "RequiredBy"),
    (Relation::Conflicts, "Unit", "Conflicts"),
];

/// The options by which the named units act on a unit, besides its [`stop_dependencies`]. With
/// `WantedBy=web.service` in `db.service`, web starts db.
const BACKWARD: [(Relation, &str, &str); 3] = [
    (Relation::Starts, "Install", "WantedBy RequiredBy UpheldBy"),
    (Relation::Stops, "Unit", "StopPropagatedFrom BindTo"),
    (Relation::Conflicts, "Unit", "Conflicts"),
];

/// The relations between the units of a cluster, under their main names.
pub(crate) struct Dependencies<'a>(BTreeMap<(&'a UnitName, Relation), BTreeSet<&'a UnitName>>);

impl<'a> Dependencies<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        let files = Vec::from_iter(
            cluster
                .units
                .keys()
                .filter_map(|unit| Some((unit, file(cluster, unit)?))),
        );
        let mut aliases = BTreeMap::new();
        for &(unit, file) in &files {
            aliases.extend(
                names(unit, file, "Install", "Alias")
                    .into_iter()
                    .map(|alias| (alias, unit)),
            );
        }
        let find = |name: String| {
            cluster
                .units
                .get(name.as_str())
                .map(|unit| &unit.name)
                .or(aliases.get(&name).copied())
        };
        let mut edges = BTreeMap::<_, BTreeSet<_>>::new();
        let mut add =
            |from, relation, to| _ = edges.entry((from, relation)).or_default().insert(to);
        for (unit, file) in files {
            let named = |section, options| {
                names(unit, file, section, options)
                    .into_iter()
                    .filter_map(find)
            };
            for (relation, section, options) in FORWARD {
                named(section, options).for_each(|other| add(unit, relation, other));
            }
            for (relation, section, options) in BACKWARD {
                named(section, options).for_each(|other| add(other, relation, unit));
            }
            let needed = stop_dependencies(unit, file)
                .into_iter()
                .filter_map(|name| find(with_instance(&name, unit)));
            needed.for_each(|other| add(other, Relation::Stops, unit));
        }
        Dependencies(edges)
    }

    /// The units on which a unit acts directly.
    pub(crate) fn of_unit(
        &self,
        unit: &'a UnitName,
        relation: Relation,
    ) -> impl Iterator<Item = &'a UnitName> {
        self.0.get(&(unit, relation)).into_iter().flatten().copied()
    }
}

/// The names of units in some options of a section.
pub(crate) fn names(unit: &UnitName, file: &UnitFile, section: &str, options: &str) -> Vec<String> {
    let values = options
        .split(' ')
        .flat_map(|option| file.values(section, option));
    let words = values.flat_map(str::split_whitespace);
    words
        .map(|word| with_instance(&expand_specifiers(word, unit), unit))
        .collect()
}

/// Completes the name of a template as systemd does: with the instance of `unit`, or else with its
/// prefix. `log@.service` means `log@1.service` in `web@1.service`, and `log@db.service` in
/// `db.service`.
fn with_instance(name: &str, unit: &UnitName) -> String {
    name.replace(
        "@.",
        &format!("@{}.", unit.instance().unwrap_or(unit.prefix())),
    )
}
