//! Changes whose warnings a client wants to know beforehand.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The body of `POST /fleet/v2/warnings`. Its changes are judged together, and machines are named by their IDs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct Proposal {
    /// Units to move, each with its new machine.
    pub moves: BTreeMap<String, String>,
    /// Units to create or change, as in `PUT /fleet/v2/units`.
    pub units: Vec<crate::v1::Unit>,
    /// Units whose data is restored, adopted or emptied.
    pub replace_data: Vec<String>,
    /// Units to destroy.
    pub destroy: Vec<String>,
    /// Machines to drain.
    pub drain: Vec<String>,
    /// Machines to reboot.
    pub reboot: Vec<String>,
    /// Machines to forget, or to remove from the cluster.
    pub forget: Vec<String>,
    /// Whether units with `Sticky=yes` are meant to move and leave their data behind. Such a move
    /// then gets a note instead of a warning.
    pub sticky: bool,
}

impl Proposal {
    /// Whether it names a machine.
    pub fn concerns_machines(&self) -> bool {
        !(self.moves.is_empty()
            && self.drain.is_empty()
            && self.reboot.is_empty()
            && self.forget.is_empty())
    }
}
