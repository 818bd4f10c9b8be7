//! `forgotten/<machine>`: an operator gave a lost machine up, so that its units are no longer
//! retained.

use model::{MachineId, RecordChange};
use serde::{Deserialize, Serialize};

use super::{DecodeError, DecodedChange, Record, Stored};

/// Written by the API, deleted by the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Forgotten {}

impl Record for Forgotten {
    const PREFIX: &'static str = "forgotten/";
    type Id = MachineId;

    /// Accepts any value: only the key matters.
    fn decode(_value: &[u8]) -> Result<Self, DecodeError> {
        Ok(Forgotten {})
    }

    fn change(machine: MachineId, record: Option<Stored<Self>>) -> DecodedChange {
        Ok(Some(RecordChange::Forgotten(machine, record.is_some())))
    }
}
