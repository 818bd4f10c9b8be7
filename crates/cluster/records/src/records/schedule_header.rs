//! `schedule/<machine>`: what a machine's assignments were decided for.

use model::{MachineId, RecordChange, ScheduleHeader};

use super::{DecodedChange, Record, Stored};

/// Written and deleted by the leader. A machine stops units only if generation and epoch are its
/// present ones.
impl Record for ScheduleHeader {
    const PREFIX: &'static str = "schedule/";
    type Id = MachineId;

    fn change(machine: MachineId, record: Option<Stored<Self>>) -> DecodedChange {
        let header = record.map(|record| record.value);
        Ok(Some(RecordChange::ScheduleHeader(machine, header)))
    }
}
