//! Why a request is refused.

use std::sync::Arc;

use model::limits::LimitExceeded;
use unitfile::UnitName;

use crate::order::Circle;

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// A unit belongs to another set.
    #[error(
        "{unit} belongs to the set {other:?}, not to {set:?}: run a second copy with \
         --namespace, remove it from one of the directories, or move it to {set:?} with --take-over"
    )]
    OtherSet {
        /// The unit.
        unit: UnitName,
        /// The set that it belongs to.
        other: Arc<str>,
        /// The set of the request.
        set: Arc<str>,
    },
    /// The set has units, and the request has none of them.
    #[error(
        "the set {set:?} has other units, such as {example}; choose another name with --set, or \
         confirm this one with --set {set:?}"
    )]
    ForeignSet {
        /// The set.
        set: Arc<str>,
        /// One of its units.
        example: UnitName,
    },
    /// The deployment in progress has stopped the set, and replaces its data.
    #[error(
        "deployment {0} is restoring the data of the set; \"fleetctl undo --set\" with --with-data \
         waits for it"
    )]
    Restoring(u64),
    /// Units wait for each other.
    #[error(transparent)]
    Circle(#[from] Circle),
    /// The request exceeds a limit.
    #[error(transparent)]
    TooLarge(#[from] LimitExceeded),
}
