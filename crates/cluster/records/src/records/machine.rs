//! `machine/<machine>`: the registration of a machine.

use model::{Cluster, Machine, MachineId, RecordChange};

use super::{DecodedChange, Record, Stored};

/// Written by the machine, on its lease: the record exists while the machine is a member.
impl Record for Machine {
    const PREFIX: &'static str = "machine/";
    type Id = MachineId;

    fn change(id: MachineId, record: Option<Stored<Self>>) -> DecodedChange {
        let machine = record.map(|record| record.into_machine(id.clone()));
        Ok(Some(RecordChange::Machine(id, machine)))
    }

    fn last_known(id: MachineId, cluster: &Cluster) -> Option<RecordChange> {
        let machine = cluster.machines.get(&id)?.clone();
        Some(RecordChange::Machine(id, Some(machine)))
    }
}

impl Stored<Machine> {
    /// Adds what the value does not contain: the ID and the generation.
    pub(crate) fn into_machine(self, id: MachineId) -> Machine {
        Machine {
            id,
            generation: self.create_revision,
            ..self.value
        }
    }
}
