//! `lost/<machine>`: a machine's lease has ended.

use model::{LostMachine, MachineId, RecordChange};

use super::{DecodedChange, Record, Stored};

/// Written by the leader, or by the machine itself if it leaves while there is no leader to notice.
/// Deleted by the leader when the machine returns, or when nothing depends on the record any more:
/// no retained unit, no order to remove a unit, and no mass failure.
impl Record for LostMachine {
    const PREFIX: &'static str = "lost/";
    type Id = MachineId;

    fn change(machine: MachineId, record: Option<Stored<Self>>) -> DecodedChange {
        let lost = record.map(|record| record.value);
        Ok(Some(RecordChange::Lost(machine, lost)))
    }
}
