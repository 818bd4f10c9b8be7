//! The table of the front: the domains and their instances, which the leader derives from all records.
//!
//! The other machines read only this table, so units without a domain cost them nothing.
//!
//! The *seal* is the entry that marks the table as complete and current.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::FrontSettings;
use model::domain::Domain;
use model::endpoints::{Affected, InstanceIndex};
use model::routing::Routing;
use model::{ChangeSet, Cluster, MachineId, SharedMap};
use serde::{Deserialize, Serialize};

use crate::routes::Instance;
use crate::{Front, Records};

/// How the names of the domains, their instances and the seal begin.
pub const SITES: &str = "site/";
/// The name of the seal. It is written last, and arrives through the same watch as the sites.
pub const SEAL: &str = "site/@seal";
/// The name of the entry `Serves(false)` that exists while all sites are stopped.
const IDLE: &str = "site/@idle";
const MACHINES: &str = "machine/";

/// The entries by name.
pub type Table = SharedMap<String, Entry>;

/// The record `front/<name>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Entry {
    /// Whether a registered machine is to run Caddy.
    Serves(bool),
    /// The URL of a domain, and how its instances get requests.
    Domain(String, Routing),
    /// The instances of one domain on one machine.
    Instances(Vec<Instance>),
    /// The table is complete and current, and follows from the records of this epoch.
    Seal(u64),
}

/// The name of the entry about a machine.
pub fn name_of(machine: &MachineId) -> String {
    format!("{MACHINES}{machine}")
}

/// The table, as it follows from the records. The work for an update follows the change.
pub struct DerivedTable {
    index: InstanceIndex,
    /// The settings that the entries about machines follow from.
    settings: Option<FrontSettings>,
    /// The DNS names of all domains, and of those that are not stopped.
    domains: BTreeSet<String>,
    active: BTreeSet<String>,
    entries: Table,
}

impl Default for DerivedTable {
    fn default() -> Self {
        DerivedTable {
            index: InstanceIndex::new(|_, unit| {
                let domains = unit.into_iter().flat_map(|unit| &unit.domains);
                domains.map(Domain::dns_name).collect()
            }),
            settings: None,
            domains: BTreeSet::new(),
            active: BTreeSet::new(),
            entries: Table::default(),
        }
    }
}

impl DerivedTable {
    /// The entries of the complete table. They stay [the same](SharedMap::is_same) through an update
    /// that changes none.
    pub fn entries(&self) -> &Table {
        &self.entries
    }

    /// Returns the records that decide about the domains of a set. `cluster` must be that of the latest
    /// update.
    pub fn excerpt_for_set(&self, cluster: &Cluster, set: &str) -> Cluster {
        let members = cluster
            .units
            .values()
            .filter(|unit| unit.set.as_deref() == Some(set));
        self.index
            .excerpt_around(cluster, members.map(|unit| &unit.name))
    }

    /// Takes in the settings of the front, and the changes since the previous update.
    pub fn update(
        &mut self,
        settings: Option<&FrontSettings>,
        cluster: &Cluster,
        changes: &ChangeSet,
    ) {
        let changes = if self.settings.as_ref() == settings {
            changes
        } else {
            &ChangeSet::All
        };
        self.settings = settings.cloned();
        match self.index.update(cluster, changes) {
            Affected::Nothing => return,
            Affected::All => {
                let (table, active) = self.derive(cluster);
                self.domains = domains_in(&table).collect();
                self.active = active;
                self.replace("", &table);
            }
            Affected::Names(domains, excerpt) => {
                let (table, active) = self.derive(&excerpt);
                for domain in domains {
                    let name = format!("{SITES}{domain}");
                    self.replace(&name, &table);
                    self.active.remove(&domain);
                    self.active.extend(active.get(&domain).cloned());
                    self.domains.remove(&domain);
                    self.domains
                        .extend(table.contains_key(&name).then_some(domain));
                }
            }
        }
        if !self.domains.is_empty() && self.active.is_empty() {
            self.entries
                .insert_if_changed(IDLE.to_owned(), Entry::Serves(false));
        } else {
            self.entries.remove(IDLE);
        }
    }

    fn derive(&self, cluster: &Cluster) -> (Table, BTreeSet<String>) {
        let records = Records {
            settings: self.settings.clone(),
            ..Records::default()
        };
        let (front, active) = Front::with_active_domains(records, cluster);
        (front.table(), active)
    }

    /// Takes the entries whose names begin with `prefix` from another table.
    fn replace(&mut self, prefix: &str, table: &Table) {
        for (name, _) in self.entries.clone().with_prefix(prefix) {
            if !table.contains_key(name) {
                self.entries.remove(name);
            }
        }
        for (name, entry) in table.with_prefix(prefix) {
            self.entries.insert_if_changed(name.clone(), entry.clone());
        }
    }
}

/// The DNS names of the domains in a table.
fn domains_in(table: &Table) -> impl Iterator<Item = String> {
    let domains = table
        .iter()
        .filter(|(_, entry)| matches!(entry, Entry::Domain(..)));
    domains.filter_map(|(name, _)| Some(name.strip_prefix(SITES)?.to_owned()))
}

impl Front {
    /// Returns all that this front has taken from the cluster's records.
    pub fn table(&self) -> Table {
        let mut table = Table::from_iter([(SEAL.to_owned(), Entry::Seal(self.epoch))]);
        for id in self.machines.iter().chain(&self.others) {
            table.insert(name_of(id), Entry::Serves(self.machines.contains(id)));
        }
        if self.is_idle {
            table.insert(IDLE.to_owned(), Entry::Serves(false));
        }
        for domain in self.hosts.values().flatten() {
            let url = domain.to_string();
            let routing = self.routing.get(&url).copied().unwrap_or_default();
            table.insert(
                format!("{SITES}{}", domain.dns_name()),
                Entry::Domain(url, routing),
            );
        }
        let mut instances = BTreeMap::<_, Vec<_>>::new();
        for instance in &self.instances {
            let name = format!("{SITES}{}/{}", instance.domain, instance.machine);
            instances.entry(name).or_default().push(instance.clone());
        }
        table.extend(
            instances
                .into_iter()
                .map(|(name, list)| (name, Entry::Instances(list))),
        );
        table
    }

    /// Joins the records of the front and entries of its [table](Front::table).
    pub fn from_table<'a>(
        records: Records,
        entries: impl IntoIterator<Item = (&'a String, &'a Entry)>,
    ) -> Front {
        let mut front = Front::new(records, &Cluster::default());
        for (name, entry) in entries {
            let machine = || MachineId::parse(name.strip_prefix(MACHINES)?).ok();
            match entry {
                Entry::Serves(_) if name == IDLE => front.is_idle = true,
                Entry::Serves(true) => front.machines.extend(machine()),
                Entry::Serves(false) => front.others.extend(machine()),
                Entry::Domain(url, routing) => {
                    let Some(domain) = Domain::parse(url) else {
                        continue;
                    };
                    if *routing != Routing::default() {
                        front.routing.insert(url.clone(), *routing);
                    }
                    front
                        .hosts
                        .entry(domain.host().to_owned())
                        .or_default()
                        .push(domain);
                }
                Entry::Instances(instances) => front.instances.extend_from_slice(instances),
                Entry::Seal(epoch) => front.epoch = *epoch,
            }
        }
        front.hosts.values_mut().for_each(|domains| domains.sort());
        front
    }
}
