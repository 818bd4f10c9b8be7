//! What the leader writes to carry out a rollout.
//!
//! An *order* is a request to restart or reload a unit once, without changing its version.

use std::collections::BTreeMap;

use unitfile::{Hash, UnitName};

use crate::{Event, Order, Rollout, UnitRecord, Version};

/// One step of a rollout. Its records are written in one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutStep {
    /// The service.
    pub service: UnitName,
    /// The revision of the rollout that the step is based on.
    pub revision: i64,
    /// The rollout after the step; none if its record is to be deleted.
    pub rollout: Option<Rollout>,
    /// Units whose records get another version, or an order.
    pub versions: BTreeMap<UnitName, VersionChange>,
    /// What to report.
    pub events: Vec<Event>,
}

impl RolloutStep {
    /// The step that deletes a rollout.
    pub fn deletion(service: &UnitName, revision: i64) -> Self {
        RolloutStep {
            service: service.clone(),
            revision,
            rollout: None,
            versions: BTreeMap::new(),
            events: Vec::new(),
        }
    }
}

/// Another version or an order for a unit. It is written only if the unit has the version `from`:
/// otherwise another client has changed the unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionChange {
    /// The unit gets a new version.
    Replace {
        /// The present version.
        from: Hash,
        /// The new version.
        to: Version,
    },
    /// The unit returns to an earlier version.
    Restore {
        /// The present version.
        from: Hash,
        /// The earlier version.
        to: Hash,
    },
    /// The unit keeps its version, and gets an order unless it has a later one.
    Order {
        /// The present version.
        from: Hash,
        /// The order.
        order: Order,
    },
}

impl VersionChange {
    /// The record of the unit after the change; none if the unit has another version than expected.
    pub fn apply(&self, mut record: UnitRecord) -> Option<UnitRecord> {
        let (VersionChange::Replace { from, .. }
        | VersionChange::Restore { from, .. }
        | VersionChange::Order { from, .. }) = self;
        if record.hash != *from {
            return None;
        }
        match self {
            VersionChange::Replace { to, .. } => record.replace_version(to.clone()),
            VersionChange::Restore { to, .. } => record.restore_version(*to),
            VersionChange::Order { order, .. } => {
                record.order = Order::latest(record.order, Some(*order));
            }
        }
        Some(record)
    }
}
