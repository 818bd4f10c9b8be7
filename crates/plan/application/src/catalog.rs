//! The units, sets and domains of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::UnitSummary;
use model::boot_order::named_units;
use model::domain::Domain;
use model::{DesiredState, Kind, Namespace, Requirements, Rollout, stand_in};
use unitfile::{UnitFile, UnitName};

/// The options with which a unit names the units that it needs.
const NEEDS: [(&str, &str); 4] = [
    ("Unit", "After"),
    ("Unit", "Requires"),
    ("Unit", "BindsTo"),
    ("X-Fleet", "LogsInTo"),
];

/// The units and the sets that a user may see.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    /// The units, without the stand-ins of updates.
    pub(crate) units: BTreeMap<UnitName, Entry>,
    /// The sets, including those without units.
    pub(crate) sets: BTreeSet<String>,
}

/// A unit of a [`Catalog`].
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its name.
    pub name: UnitName,
    /// Its set; empty if it has none.
    pub set: String,
    /// Whether it is a service, a job or something else.
    pub kind: Kind,
    /// Its desired state.
    pub desired: DesiredState,
    /// Whether a machine runs it.
    pub is_running: bool,
    /// Its template, or else its own name.
    pub service: UnitName,
    pub(crate) namespace: Option<Namespace>,
    pub(crate) has_project: bool,
    pub(crate) domains: Vec<Domain>,
    /// The services that it starts after or logs in to.
    pub(crate) needs: BTreeSet<UnitName>,
}

impl Catalog {
    /// Combines the lists of the API.
    pub fn new(
        summaries: &[UnitSummary],
        files: &BTreeMap<UnitName, UnitFile>,
        sets: impl IntoIterator<Item = String>,
    ) -> Catalog {
        let entries = summaries.iter().filter_map(|summary| {
            let (name, file) = files.get_key_value(&UnitName::parse(&summary.name).ok()?)?;
            (!stand_in::has_name(name)).then(|| (name.clone(), Entry::new(name, file, summary)))
        });
        let of_units = summaries.iter().map(|unit| unit.set.clone());
        let mut sets = BTreeSet::from_iter(of_units.chain(sets));
        sets.remove("");
        Catalog {
            units: entries.collect(),
            sets,
        }
    }

    /// The names of the sets.
    pub fn sets(&self) -> impl Iterator<Item = &str> {
        self.sets.iter().map(String::as_str)
    }

    /// All units, including templates.
    pub fn units(&self) -> impl Iterator<Item = &Entry> {
        self.units.values()
    }

    /// The unit that is a service, or the instances of a template.
    pub fn copies<'a>(&'a self, service: &'a UnitName) -> impl Iterator<Item = &'a Entry> {
        self.units()
            .filter(move |unit| unit.service == *service && !unit.name.is_template())
    }

    /// The services that these services need, directly or through others.
    pub(crate) fn needed_by<'a>(
        &self,
        services: impl IntoIterator<Item = &'a UnitName>,
    ) -> BTreeSet<&UnitName> {
        let needs = |service: &UnitName| {
            let units = self.units().filter(|unit| unit.service == *service);
            Vec::from_iter(units.flat_map(|unit| &unit.needs))
        };
        let mut found = BTreeSet::new();
        let mut open = Vec::from_iter(services.into_iter().flat_map(needs));
        while let Some(service) = open.pop() {
            if found.insert(service) {
                open.extend(needs(service));
            }
        }
        found
    }

    /// Whether a timer, socket or path unit starts the unit.
    pub(crate) fn has_trigger(&self, unit: &UnitName) -> bool {
        self.units()
            .any(|other| other.kind.activated_unit() == Some(unit))
    }
}

impl Entry {
    fn new(name: &UnitName, file: &UnitFile, summary: &UnitSummary) -> Entry {
        let needs = NEEDS
            .iter()
            .flat_map(|(section, option)| named_units(name, file, section, option));
        Entry {
            name: name.clone(),
            set: summary.set.clone(),
            kind: Kind::of(name, file),
            desired: summary
                .desired_state
                .known()
                .unwrap_or(DesiredState::Inactive),
            is_running: summary.running,
            service: Rollout::service(name),
            namespace: Namespace::of(file),
            has_project: model::files::project(file).is_some(),
            domains: Requirements::from_unit_file(name, file).domains,
            needs: needs.map(|unit| Rollout::service(&unit)).collect(),
        }
    }

    /// Whether it is a service or a job.
    pub fn is_service(&self) -> bool {
        matches!(self.kind, Kind::Service { .. } | Kind::Job { .. })
    }
}

/// What people call a service: `web` for `web@.service`. Other types of units keep their suffix.
pub(crate) fn short_name(service: &UnitName) -> &str {
    match service.suffix() {
        "service" if service.is_template() => service.prefix(),
        "service" => service.stem(),
        _ => service.as_str(),
    }
}
