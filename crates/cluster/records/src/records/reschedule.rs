//! `reschedule/<unit>`: machines that skipped a unit or on which it kept failing.

use model::{RecordChange, Reschedule};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

/// Written and deleted by the leader.
impl Record for Reschedule {
    const PREFIX: &'static str = "reschedule/";
    type Id = UnitName;

    fn change(unit: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        let reschedule = record.map(|record| record.value);
        Ok(Some(RecordChange::Reschedule(unit, reschedule)))
    }
}
