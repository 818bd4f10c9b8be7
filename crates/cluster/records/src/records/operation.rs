//! `operation/<number>`: work that takes time, with its progress and outcome.

use std::time::Duration;

use model::RecordChange;
use model::operation::Operation;

use super::{DecodeError, DecodedChange, Record, Stored};

/// Written by the API, by the leader, and by the machine that carries out a step.
impl Record for Operation {
    const PREFIX: &'static str = "operation/";
    type Id = String;

    /// Decodes an operation. A malformed record counts as a cancelled operation, because its number
    /// is taken.
    fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        Ok(serde_json::from_slice(value).unwrap_or_else(|error| {
            let mut operation = Operation::default();
            operation.cancel(format!("its record is malformed: {error}"), Duration::ZERO);
            operation
        }))
    }

    fn change(key: String, record: Option<Stored<Self>>) -> DecodedChange {
        let operation = record.map(|record| record.into_operation(&key));
        Ok(Some(RecordChange::Operation(key, operation)))
    }
}

impl Stored<Operation> {
    pub(crate) fn into_operation(self, key: &str) -> Operation {
        Operation {
            revision: self.mod_revision,
            ..self.value.with_key(key)
        }
    }
}
