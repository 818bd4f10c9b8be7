//! The zone as records, one for each name. The leader writes them, so that other machines need not read all
//! records.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use super::zone::Node;
use super::{Zone, further, label_of};
use crate::endpoints::{Affected, InstanceIndex};
use crate::{ChangeSet, Cluster, Requirements, SharedMap};

/// The entry that says that the leader keeps the table current. No name contains `@`.
pub const SEAL: &str = "@seal";

/// The entry that says that a machine has used the names. Until then, the leader writes no table.
pub const DEMAND: &str = "@demand";

/// The record `names/<name>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Entry {
    /// [`SEAL`] or [`DEMAND`].
    Mark,
    /// The addresses and ports of a name.
    Name(Node),
}

/// The table, as it follows from the records. The work for an update follows the change.
pub struct DerivedTable {
    index: InstanceIndex,
    machines: Zone,
    /// The names in the table, by their last label.
    names: BTreeMap<String, Vec<String>>,
    entries: SharedMap<String, Entry>,
}

impl Default for DerivedTable {
    fn default() -> Self {
        DerivedTable {
            index: InstanceIndex::new(labels_of),
            machines: Zone::default(),
            names: BTreeMap::new(),
            entries: SharedMap::default(),
        }
    }
}

impl DerivedTable {
    /// The entries of the complete table. They stay [the same](SharedMap::is_same) through most
    /// updates that change none.
    pub fn entries(&self) -> &SharedMap<String, Entry> {
        &self.entries
    }

    /// Takes in the changes since the previous update.
    pub fn update(&mut self, cluster: &Cluster, changes: &ChangeSet) {
        let (former, mut nodes);
        match self.index.update(cluster, changes) {
            Affected::Nothing => return,
            Affected::All => {
                self.machines = Zone::of_machines(cluster);
                self.entries
                    .extend([SEAL, DEMAND].map(|name| (name.to_owned(), Entry::Mark)));
                former = Vec::from_iter(std::mem::take(&mut self.names).into_values());
                nodes = self.machines.clone().with_units(cluster).nodes;
            }
            Affected::Names(labels, excerpt) => {
                former = Vec::from_iter(labels.iter().filter_map(|label| self.names.remove(label)));
                nodes = self.machines.clone().with_units(&excerpt).nodes;
                nodes.retain(|name, _| labels.contains(last_label(name)));
            }
        }
        for name in former
            .iter()
            .flatten()
            .filter(|name| !nodes.contains_key(*name))
        {
            self.entries.remove(name);
        }
        for (name, node) in nodes {
            let of_label = self.names.entry(last_label(&name).to_owned()).or_default();
            of_label.push(name.clone());
            self.entries.insert_if_changed(name, Entry::Name(node));
        }
    }
}

/// The last labels of the names that a unit may have.
fn labels_of(unit: &UnitName, requirements: Option<&Requirements>) -> Vec<String> {
    let further = requirements.into_iter().flat_map(further::names);
    label_of(unit)
        .into_iter()
        .chain(further.map(|(_, name)| name))
        .collect()
}

fn last_label(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or_default()
}

impl Zone {
    /// Returns the zone that a table holds.
    pub fn from_table<'a>(table: impl IntoIterator<Item = (&'a String, &'a Entry)>) -> Zone {
        let nodes = table.into_iter().filter_map(|(name, entry)| match entry {
            Entry::Name(node) => Some((name.clone(), node.clone())),
            Entry::Mark => None,
        });
        Zone {
            nodes: nodes.collect(),
        }
    }
}
