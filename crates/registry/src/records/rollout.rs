//! `rollout/<service>`: the latest update of a service, a few units at a time.

use fleet::{RecordChange, Rollout};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

/// Written by the API, and by the leader, which records the progress and the outcome. The leader
/// deletes it when none of the units exists any more.
///
/// A malformed record counts as deleted: the units keep the versions that they have.
impl Record for Rollout {
    const PREFIX: &'static str = "rollout/";
    type Id = UnitName;

    fn change(service: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        let rollout = record.map(Stored::into_rollout);
        Ok(Some(RecordChange::Rollout(service, rollout)))
    }
}

impl Stored<Rollout> {
    pub(crate) fn into_rollout(self) -> Rollout {
        Rollout {
            revision: self.mod_revision,
            ..self.value
        }
    }
}
