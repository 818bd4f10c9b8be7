//! `claim/<unit>`: the machine that may be running a unit with `Fence=yes`.

use model::fence::Claim;
use model::{Cluster, RecordChange};
use unitfile::UnitName;

use super::{DecodedChange, Record, Stored};

/// Written by the machine before it starts the unit, and deleted by it once the unit is down. The
/// leader deletes claims that have expired, any machine those of one that it knows to be off.
impl Record for Claim {
    const PREFIX: &'static str = "claim/";
    type Id = UnitName;

    fn change(unit: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        Ok(Some(RecordChange::Claim(unit, record.map(Into::into))))
    }

    fn last_known(unit: UnitName, cluster: &Cluster) -> Option<RecordChange> {
        let claim = cluster.claims.get(&unit)?.clone();
        Some(RecordChange::Claim(unit, Some(claim)))
    }
}

impl From<Stored<Claim>> for Claim {
    fn from(record: Stored<Claim>) -> Self {
        Claim {
            revision: record.mod_revision,
            ..record.value
        }
    }
}
