//! The stored form of a rollout's targets: a list, because the keys of JSON are strings.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use unitfile::{Hash, UnitName};

use super::{TargetId, TargetState, TargetUpdate};
use crate::{MachineId, UnknownFields};

type Targets = BTreeMap<TargetId, TargetUpdate>;

#[derive(Serialize, Deserialize)]
struct Entry {
    unit: UnitName,
    #[serde(skip_serializing_if = "Option::is_none")]
    machine: Option<MachineId>,
    from: Hash,
    to: Hash,
    /// Omitted while it is `from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<Hash>,
    state: TargetState,
    #[serde(flatten)]
    unknown_fields: UnknownFields,
}

pub(super) fn serialize<S: Serializer>(targets: &Targets, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(targets.iter().map(|(id, update)| Entry {
        unit: id.unit.clone(),
        machine: id.machine.clone(),
        from: update.from,
        to: update.to,
        current: (update.current != update.from).then_some(update.current),
        state: update.state,
        unknown_fields: update.unknown_fields.clone(),
    }))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Targets, D::Error> {
    let split = |entry: Entry| {
        let Entry { unit, machine, .. } = entry;
        let update = TargetUpdate {
            from: entry.from,
            to: entry.to,
            current: entry.current.unwrap_or(entry.from),
            state: entry.state,
            unknown_fields: entry.unknown_fields,
        };
        (TargetId { unit, machine }, update)
    };
    Ok(Vec::deserialize(from)?.into_iter().map(split).collect())
}
