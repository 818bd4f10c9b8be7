//! `move/<unit>`: the machine that an operator wants a unit on.

pub(crate) use model::MoveRequest;
use model::{Cluster, RecordChange};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

/// Written by the API, deleted by the leader when it has moved the unit or cannot move it.
impl Record for MoveRequest {
    const PREFIX: &'static str = "move/";
    type Id = UnitName;

    fn change(unit: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        let request = record.map(|record| record.value);
        Ok(Some(RecordChange::MoveRequest(unit, request)))
    }

    fn last_known(unit: UnitName, cluster: &Cluster) -> Option<RecordChange> {
        let request = cluster.move_requests.get(&unit)?.clone();
        Some(RecordChange::MoveRequest(unit, Some(request)))
    }
}
