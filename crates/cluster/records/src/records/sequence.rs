//! `sequence/<machine>`: orders the unit states that a machine publishes.

use model::MachineId;
use serde::{Deserialize, Serialize};

use super::{DecodeError, Record};

/// Written by the machine, on its lease, after a request whose outcome is unknown. Such a request
/// may still reach etcd later; every write of unit states compares the revision of this record, so
/// that a late one cannot overwrite a newer state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Sequence {}

impl Record for Sequence {
    const PREFIX: &'static str = "sequence/";
    type Id = MachineId;

    /// Accepts any value: only the revision matters.
    fn decode(_value: &[u8]) -> Result<Self, DecodeError> {
        Ok(Sequence {})
    }
}
