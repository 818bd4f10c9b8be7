//! `unit/<unit>`: a unit's file and desired state, its earlier versions, and the set it belongs to.

use std::sync::Arc;

use model::encoding::lenient_option;
use model::{
    Cluster, DesiredState, Order, RecordChange, UnitRecord, UnknownFields, Version, Versions,
};
use serde::{Deserialize, Serialize};
use unitfile::{Hash, UnitName};

use super::{DecodedChange, Record, Stored, is_default};

/// Written and deleted by the API. The leader writes it during a rollout, and when an epoch begins,
/// to restore what the records have lost.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Unit {
    /// Hash of the unit file.
    pub(crate) hash: Hash,
    pub(crate) desired: DesiredState,
    /// When the present version was submitted, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    time: u64,
    /// Who submitted it.
    #[serde(default, skip_serializing_if = "is_default")]
    author: String,
    /// Earlier versions, latest first.
    #[serde(default, skip_serializing_if = "is_default")]
    history: Vec<Version>,
    /// The set that `fleetctl apply` created the unit from.
    #[serde(default, skip_serializing_if = "is_default")]
    set: String,
    /// When a client last asked to start the launched unit again, in milliseconds since the Unix
    /// epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    start: u64,
    /// The latest request to restart, reload or stop the unit.
    #[serde(with = "lenient_option", default, skip_serializing_if = "is_default")]
    order: Option<Order>,
    #[serde(flatten)]
    unknown_fields: UnknownFields,
}

impl From<&UnitRecord> for Unit {
    fn from(record: &UnitRecord) -> Self {
        let versions = record.versions.as_deref();
        let earlier = versions.map_or(&[][..], |versions| &versions.earlier);
        Unit {
            hash: record.hash,
            desired: record.desired,
            time: versions.map_or(0, |versions| versions.present.time),
            author: versions
                .map_or_else(String::new, |versions| versions.present.author.to_string()),
            history: earlier.to_vec(),
            set: record.set.as_deref().unwrap_or_default().to_owned(),
            start: record.start_request,
            order: record.order,
            unknown_fields: record.unknown_fields.clone(),
        }
    }
}

impl From<Unit> for UnitRecord {
    fn from(unit: Unit) -> Self {
        let is_known = unit.time != 0 || !unit.author.is_empty() || !unit.history.is_empty();
        let versions = is_known.then(|| {
            Arc::new(Versions {
                present: Version {
                    hash: unit.hash,
                    time: unit.time,
                    author: unit.author.into(),
                    // the unknown fields of the present version are stored with those of the unit
                    unknown_fields: UnknownFields::default(),
                },
                earlier: unit.history,
            })
        });
        UnitRecord {
            hash: unit.hash,
            desired: unit.desired,
            set: (!unit.set.is_empty()).then(|| unit.set.into()),
            versions,
            start_request: unit.start,
            order: unit.order,
            unknown_fields: unit.unknown_fields,
        }
    }
}

impl Record for Unit {
    const PREFIX: &'static str = "unit/";
    type Id = UnitName;

    fn change(unit: UnitName, record: Option<Stored<Self>>) -> DecodedChange {
        let record = record.map(|record| record.value.into());
        Ok(Some(RecordChange::Unit(unit, record)))
    }

    /// Falls back to the unit's assignment, which shows what was desired last.
    fn last_known(name: UnitName, cluster: &Cluster) -> Option<RecordChange> {
        let from_unit = cluster.units.get(&name).map(UnitRecord::from);
        let from_assignment = || {
            let mut schedules = cluster.schedule.values();
            let assignment = schedules.find_map(|schedule| schedule.get(&name))?;
            Some(UnitRecord::new(assignment.hash, assignment.desired))
        };
        let record = from_unit.or_else(from_assignment)?;
        Some(RecordChange::Unit(name, Some(record)))
    }
}
