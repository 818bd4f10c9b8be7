//! `set/<set>`: the latest deployments of a set, and how far they are.

use model::RecordChange;
use model::deployment::SetRecord;

use super::{DecodedChange, Record, Stored};

/// Written by the API, which adds deployments, and by the leader, which records their progress.
///
/// A malformed record counts as deleted: the units stay as they are, and the history begins again.
impl Record for SetRecord {
    const PREFIX: &'static str = "set/";
    type Id = String;

    fn change(set: String, record: Option<Stored<Self>>) -> DecodedChange {
        let record = record.map(Stored::into_set);
        Ok(Some(RecordChange::Set(set.into(), record)))
    }
}

impl Stored<SetRecord> {
    pub(crate) fn into_set(self) -> SetRecord {
        SetRecord {
            revision: self.mod_revision,
            ..self.value
        }
    }
}
