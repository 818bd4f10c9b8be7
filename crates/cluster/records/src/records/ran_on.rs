//! `ran/<unit>`: machines on which a unit with conditions has run.

use model::{RanOn, RecordChange};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

/// Written and deleted by the leader.
impl Record for RanOn {
    const PREFIX: &'static str = "ran/";
    type Id = UnitName;

    fn change(unit: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        let ran_on = record.map(|record| record.value);
        Ok(Some(RecordChange::RanOn(unit, ran_on)))
    }
}
