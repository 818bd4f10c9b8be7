//! `operation/<subject>`: the latest change of the number of instances of a template, or rebalance.

use model::RecordChange;
use model::operation::Operation;

use super::{DecodedChange, Record, Stored};

/// Written by the API, and by the leader, which records the progress and the outcome.
impl Record for Operation {
    const PREFIX: &'static str = "operation/";
    type Id = String;

    fn change(subject: String, record: Option<Stored<Self>>) -> DecodedChange {
        let operation = record.map(|record| Operation {
            revision: record.mod_revision,
            ..record.value
        });
        Ok(Some(RecordChange::Operation(subject, operation)))
    }
}
