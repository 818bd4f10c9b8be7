//! `cordon/<machine>`: an operator keeps new units away from a machine.

use model::{Cluster, Cordon, MachineId, RecordChange};

use super::{DecodedChange, Record, Stored};

/// Written and deleted by the API.
impl Record for Cordon {
    const PREFIX: &'static str = "cordon/";
    type Id = MachineId;

    fn change(machine: MachineId, record: Option<Stored<Self>>) -> DecodedChange {
        let cordon = record.map(|record| record.value);
        Ok(Some(RecordChange::Cordon(machine, cordon)))
    }

    fn last_known(machine: MachineId, cluster: &Cluster) -> Option<RecordChange> {
        let cordon = cluster.cordons.get(&machine)?.clone();
        Some(RecordChange::Cordon(machine, Some(cordon)))
    }
}
