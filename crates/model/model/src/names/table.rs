//! The zone as records, one for each name. The leader writes them, so that other machines need not read all
//! records.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Zone;
use super::zone::Node;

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

impl Zone {
    /// Returns the entries of a complete table.
    pub fn into_table(self) -> BTreeMap<String, Entry> {
        let marks = [SEAL, DEMAND].map(|name| (name.to_owned(), Entry::Mark));
        let names = self
            .nodes
            .into_iter()
            .map(|(name, node)| (name, Entry::Name(node)));
        names.chain(marks).collect()
    }

    /// Returns the zone that a table holds.
    pub fn from_table(table: &BTreeMap<String, Entry>) -> Zone {
        let nodes = table.iter().filter_map(|(name, entry)| match entry {
            Entry::Name(node) => Some((name.clone(), node.clone())),
            Entry::Mark => None,
        });
        Zone {
            nodes: nodes.collect(),
        }
    }
}
