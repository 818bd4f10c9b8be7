//! `schedule/<machine>/<unit>`: a unit that a machine runs, or is ordered to remove.

use model::encoding::lenient_option;
use model::{DesiredState, MachineId, Order, RecordChange};
use serde::{Deserialize, Serialize};
use unitfile::{Hash, UnitName};

use super::{DecodeError, DecodedChange, Record, Stored, is_default};

/// Written by the leader. The machine deletes an order to remove the unit when it has carried it
/// out.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Assignment {
    /// Hash of the unit file; none in an order to remove the unit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hash: Option<Hash>,
    /// `inactive` orders the machine to stop and remove the unit.
    desired: DesiredState,
    /// When a client last asked to start the unit again, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    start: u64,
    /// The latest request to restart, reload or stop the unit.
    #[serde(with = "lenient_option", default, skip_serializing_if = "is_default")]
    order: Option<Order>,
}

impl Assignment {
    /// The order to stop and remove the unit.
    pub(crate) const REMOVAL: Assignment = Assignment {
        hash: None,
        desired: DesiredState::Inactive,
        start: 0,
        order: None,
    };

    /// Returns the assignment, or `None` if the machine is ordered to remove the unit.
    pub(crate) fn into_assignment(self) -> Option<model::Assignment> {
        match self.desired {
            DesiredState::Inactive => None,
            desired => self.hash.map(|hash| model::Assignment {
                hash,
                desired,
                start_request: self.start,
                order: self.order,
            }),
        }
    }
}

impl From<&model::Assignment> for Assignment {
    fn from(assignment: &model::Assignment) -> Self {
        Assignment {
            hash: Some(assignment.hash),
            desired: assignment.desired,
            start: assignment.start_request,
            order: assignment.order,
        }
    }
}

impl Record for Assignment {
    const PREFIX: &'static str = "schedule/";
    type Id = (MachineId, UnitName);

    fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let assignment: Self = serde_json::from_slice(value)?;
        if assignment.hash.is_none() && assignment.desired != DesiredState::Inactive {
            return Err("missing field `hash`".into());
        }
        Ok(assignment)
    }

    fn change((machine, unit): Self::Id, record: Option<Stored<Self>>) -> DecodedChange {
        let Some(record) = record else {
            return Ok(Some(RecordChange::Assignment(machine, unit, None)));
        };
        Ok(Some(match record.value.into_assignment() {
            Some(assignment) => RecordChange::Assignment(machine, unit, Some(assignment)),
            None => RecordChange::Removal(machine, unit),
        }))
    }
}
