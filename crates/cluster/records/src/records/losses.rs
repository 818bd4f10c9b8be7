//! `losses/<machine>`: how often a machine was lost lately.

use model::{Losses, MachineId, RecordChange};

use super::{DecodedChange, Record, Stored};

/// Written and deleted by the leader. Leaders of earlier releases ignore it.
impl Record for Losses {
    const PREFIX: &'static str = "losses/";
    type Id = MachineId;

    fn change(machine: MachineId, record: Option<Stored<Self>>) -> DecodedChange {
        let losses = record.map(|record| record.value);
        Ok(Some(RecordChange::Losses(machine, losses)))
    }
}
