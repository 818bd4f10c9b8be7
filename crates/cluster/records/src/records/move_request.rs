//! `move/<unit>`: the machine that an operator wants a unit on.

use model::{Cluster, MachineId, RecordChange};
use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

/// Written by the API, deleted by the leader when it has moved the unit or cannot move it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MoveRequest {
    pub(crate) machine: MachineId,
}

impl Record for MoveRequest {
    const PREFIX: &'static str = "move/";
    type Id = UnitName;

    fn change(unit: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        let machine = record.map(|record| record.value.machine);
        Ok(Some(RecordChange::MoveRequest(unit, machine)))
    }

    fn last_known(unit: UnitName, cluster: &Cluster) -> Option<RecordChange> {
        let machine = cluster.move_requests.get(&unit)?.clone();
        Some(RecordChange::MoveRequest(unit, Some(machine)))
    }
}
