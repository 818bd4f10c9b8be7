//! `state/<unit>/<machine>`: the state of a unit on a machine.

use model::{Cluster, MachineId, RecordChange, UnitState};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

/// Written by the machine, on its lease.
impl Record for UnitState {
    const PREFIX: &'static str = "state/";
    type Id = (UnitName, MachineId);

    fn change((unit, machine): Self::Id, record: Option<Stored<Self>>) -> DecodedChange {
        let state = record.map(|record| record.value);
        Ok(Some(RecordChange::UnitState(unit, machine, state)))
    }

    fn last_known((unit, machine): Self::Id, cluster: &Cluster) -> Option<RecordChange> {
        let state = cluster.unit_states.get(&unit)?.get(&machine)?.clone();
        Some(RecordChange::UnitState(unit, machine, Some(state)))
    }
}
