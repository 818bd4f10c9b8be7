//! `target/<unit>`: the machine that a unit is assigned to, unless the unit is global.

use model::{MachineId, RecordChange};
use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

/// Written and deleted by the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) machine: MachineId,
}

impl Record for Target {
    const PREFIX: &'static str = "target/";
    type Id = UnitName;

    fn change(unit: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        let machine = record.map(|record| record.value.machine);
        Ok(Some(RecordChange::Target(unit, machine)))
    }
}
