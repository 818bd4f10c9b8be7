//! Finds the names whose instances a change may affect, so that the tables of the front and of the
//! cluster's DNS are derived again only for those.
//!
//! A *name* is what a table groups its entries by: a domain, or the last label of DNS names. A
//! *service* is all units with the same prefix, such as `web@1.service` and `web.socket`. Whether a
//! copy takes requests depends on the other copies of its service, so services are read whole.

use std::collections::{BTreeMap, BTreeSet};

use unitfile::{Hash, UnitName, UnitType};

use crate::{ChangeSet, ChangedItem, Cluster, Kind, MachineId, Requirements, SharedMap};

/// Returns the names that a unit has in one of its versions. It has no requirements while its file
/// or its record is missing.
pub type NamesOf = fn(&UnitName, Option<&Requirements>) -> Vec<String>;

/// Which services have which names.
pub struct InstanceIndex {
    names_of: NamesOf,
    /// The records of the previous update; none before the first.
    previous: Option<Cluster>,
    /// The links of each service that is followed.
    links: BTreeMap<String, BTreeSet<Link>>,
    /// The same pairs, by link.
    services: BTreeSet<(Link, String)>,
}

/// What concerns a service besides the records of its own units.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Link {
    Name(String),
    /// A version that a machine runs, and that the unit's record does not name.
    File(Hash),
    /// The service that its socket starts.
    Activates(String),
}

impl Link {
    /// Whether the link alone is a reason to follow its service. A file that exists has given its
    /// names already.
    fn matters(&self, cluster: &Cluster) -> bool {
        !matches!(self, Link::File(hash) if cluster.files.contains_key(hash))
    }
}

/// The part of a table that must be derived again.
pub enum Affected {
    /// All of it.
    All,
    /// The entries of these names. The cluster has only the units that these entries depend on, so
    /// the entries that it gives to other names are incomplete.
    Names(BTreeSet<String>, Box<Cluster>),
    /// Nothing.
    Nothing,
}

impl InstanceIndex {
    /// Creates an index whose first update affects everything.
    pub fn new(names_of: NamesOf) -> Self {
        InstanceIndex {
            names_of,
            previous: None,
            links: BTreeMap::new(),
            services: BTreeSet::new(),
        }
    }

    /// Takes in the changes since the previous update.
    pub fn update(&mut self, cluster: &Cluster, changes: &ChangeSet) -> Affected {
        let previous = self.previous.replace(cluster.clone());
        let (Some(previous), ChangeSet::Items(items)) = (previous, changes) else {
            (self.links, self.services) = Default::default();
            let units = cluster.units.keys().chain(&cluster.units_missing_record);
            for service in BTreeSet::from_iter(units.map(UnitName::prefix)) {
                self.link(cluster, service);
            }
            return Affected::All;
        };
        let mut names = BTreeSet::new();
        for service in self.changed_services(cluster, items) {
            // the names that the service had, and those that it has now
            names.extend(self.names(&service));
            self.link(cluster, &service);
            names.extend(self.names(&service));
        }
        let machines = BTreeSet::from_iter(items.iter().filter_map(|item| match item {
            ChangedItem::Machine(id) | ChangedItem::Site(id) => Some(id),
            _ => None,
        }));
        if machines
            .into_iter()
            .any(|id| has_machine_changed(&previous, cluster, id))
        {
            Affected::All
        } else if names.is_empty() {
            Affected::Nothing
        } else {
            let excerpt = self.excerpt(cluster, &names);
            Affected::Names(names, Box::new(excerpt))
        }
    }

    /// Returns the services that the items concern, apart from those that need not be followed.
    fn changed_services(&self, cluster: &Cluster, items: &[ChangedItem]) -> BTreeSet<String> {
        let mut services = BTreeSet::new();
        for item in items {
            match item {
                ChangedItem::Unit(unit) | ChangedItem::UnitState(unit, _) => {
                    let service = unit.prefix().to_owned();
                    services.extend(self.linked(Link::Activates(service.clone())).cloned());
                    if self.links.contains_key(&service)
                        || self
                            .links_of(cluster, unit)
                            .iter()
                            .any(|link| link.matters(cluster))
                    {
                        services.insert(service);
                    }
                }
                ChangedItem::File(hash) => services.extend(self.linked(Link::File(*hash)).cloned()),
                ChangedItem::Assignment(..) | ChangedItem::Machine(_) | ChangedItem::Site(_) => {}
            }
        }
        services
    }

    /// Replaces the links of a service.
    fn link(&mut self, cluster: &Cluster, service: &str) {
        for link in self.links.remove(service).into_iter().flatten() {
            self.services.remove(&(link, service.to_owned()));
        }
        let units = units_of(cluster, service);
        let links = BTreeSet::from_iter(units.flat_map(|unit| self.links_of(cluster, unit)));
        if links.iter().any(|link| link.matters(cluster)) {
            let pairs = links.iter().map(|link| (link.clone(), service.to_owned()));
            self.services.extend(pairs);
            self.links.insert(service.to_owned(), links);
        }
    }

    fn links_of(&self, cluster: &Cluster, unit: &UnitName) -> Vec<Link> {
        let record = cluster.units.get(unit);
        let recorded = record.and_then(|record| record.requirements.as_deref());
        let mut links = Vec::from_iter((self.names_of)(unit, recorded).into_iter().map(Link::Name));
        for (_, state) in cluster.unit_states.get(unit).into_iter().flatten() {
            let file = cluster.files.get(&state.hash).map(|record| &*record.file);
            if record.is_none_or(|record| record.hash != state.hash) {
                let running = file.map(|file| Requirements::from_unit_file(unit, file));
                let names = (self.names_of)(unit, running.as_ref());
                links.push(Link::File(state.hash));
                links.extend(names.into_iter().map(Link::Name));
            }
            if let Some(file) = file.filter(|_| unit.unit_type() == UnitType::Socket) {
                let kind = Kind::of(unit, file);
                let activated = kind.activated_unit().map(|it| it.prefix().to_owned());
                links.extend(activated.map(Link::Activates));
            }
        }
        links
    }

    fn names(&self, service: &str) -> impl Iterator<Item = String> {
        let links = self.links.get(service).into_iter().flatten();
        links.filter_map(|link| match link {
            Link::Name(name) => Some(name.clone()),
            Link::File(_) | Link::Activates(_) => None,
        })
    }

    fn linked(&self, link: Link) -> impl Iterator<Item = &String> {
        let pairs = self.services.range((link.clone(), String::new())..);
        pairs.map_while(move |(other, service)| (*other == link).then_some(service))
    }

    /// Returns the records that decide about all names of some units. `cluster` must be that of the
    /// latest update.
    pub fn excerpt_around<'a>(
        &self,
        cluster: &Cluster,
        units: impl Iterator<Item = &'a UnitName>,
    ) -> Cluster {
        let services = BTreeSet::from_iter(units.map(UnitName::prefix));
        let names = services.into_iter().flat_map(|service| self.names(service));
        self.excerpt(cluster, &names.collect())
    }

    /// Returns the records without the units that are irrelevant to some names.
    fn excerpt(&self, cluster: &Cluster, names: &BTreeSet<String>) -> Cluster {
        let named = names
            .iter()
            .flat_map(|name| self.linked(Link::Name(name.clone())));
        let mut services = BTreeSet::from_iter(named);
        for link in services.clone().into_iter().flat_map(|it| &self.links[it]) {
            if let Link::Activates(service) = link {
                services.insert(service);
            }
        }
        let mut excerpt = Cluster {
            units: SharedMap::default(),
            unit_states: SharedMap::default(),
            units_missing_record: Default::default(),
            stand_ins: Default::default(),
            ..cluster.clone()
        };
        for unit in services.into_iter().flat_map(|it| units_of(cluster, it)) {
            excerpt.units.share(unit, &cluster.units);
            excerpt.unit_states.share(unit, &cluster.unit_states);
            excerpt
                .units_missing_record
                .set(unit.clone(), !cluster.units.contains_key(unit));
            excerpt
                .stand_ins
                .set(unit.clone(), cluster.stand_ins.contains(unit));
        }
        excerpt
    }
}

/// The units of a service that have a record or a state.
fn units_of<'a>(
    cluster: &'a Cluster,
    service: &str,
) -> impl Iterator<Item = &'a UnitName> + use<'a> {
    let mut units = Vec::new();
    for start in [format!("{service}."), format!("{service}@")] {
        units.extend(cluster.units.with_prefix(&start).map(|(unit, _)| unit));
        let reported = cluster
            .unit_states
            .with_prefix(&start)
            .map(|(unit, _)| unit);
        units.extend(reported.filter(|unit| cluster.units_missing_record.contains(*unit)));
    }
    // `web.v2.service` begins like the units of `web`
    units.retain(|unit| unit.prefix() == service);
    units.into_iter()
}

/// Whether a machine has changed in a way that the tables can show.
fn has_machine_changed(previous: &Cluster, cluster: &Cluster, id: &MachineId) -> bool {
    previous.machines.get(id) != cluster.machines.get(id)
        || previous.metadata_overrides.get(id) != cluster.metadata_overrides.get(id)
        || previous.scheduled_epochs.get(id) != cluster.scheduled_epochs.get(id)
        || previous.unanswered_sites(id) != cluster.unanswered_sites(id)
}
