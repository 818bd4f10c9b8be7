//! `reschedule/<unit>`: machines that skipped a unit or on which it kept failing.

use fleet::{RecordChange, Reschedule};
use unitfile::UnitName;

use super::{DecodeError, Record, Stored};

/// Written and deleted by the leader.
impl Record for Reschedule {
    const PREFIX: &'static str = "reschedule/";
    type Id = UnitName;

    fn change(
        unit: UnitName,
        record: Option<Stored<Self>>,
    ) -> Result<Option<RecordChange>, DecodeError> {
        let reschedule = record.map(|record| record.value);
        Ok(Some(RecordChange::Reschedule(unit, reschedule)))
    }
}
