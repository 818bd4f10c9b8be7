//! The rules for requests that change units: what is refused, what is written, and what becomes a
//! rollout.
//!
//! Everything here is pure: no HTTP, no clock, and no access to the records.
//!
//! | file | decides |
//! |---|---|
//! | `unit_request` | whether a request is valid, and what it changes |
//! | `unit_write` | whether the state of the cluster permits the change, and which record to write |
//! | `addresses` | whether a unit may have its addresses |
//! | `order` | whether units are restarted, reloaded or stopped at once, or in rollouts |
//! | `rollout` | which changes become a rollout, and what the rollout updates |

mod addresses;
mod domains;
mod order;
mod rollout;
mod unit_request;
mod unit_write;

use std::fmt::Display;
use std::sync::Arc;

pub(crate) use addresses::{ChangedUnit, check_addresses};
pub(crate) use order::{OrderPlan, OrderRequest};
pub(crate) use rollout::{RolloutChange, RolloutRequest, paused, split_updates};
pub(crate) use unit_request::{UnitChange, UnitRequest};
pub(crate) use unit_write::{
    check_credentials, check_job, check_machine, leaves_job_unchanged, shutdown_event, unit_write,
};

/// How the units of a request are written.
#[derive(Debug, Clone)]
pub(crate) struct WriteMode {
    /// Who changes the units.
    pub(crate) author: Arc<str>,
    /// Whether running units get their new files in a rollout.
    pub(crate) rollout: bool,
    /// Whether launched units are started again on machines where they are down.
    pub(crate) start: bool,
}

/// The change of a valid request, with the index of the request.
pub(crate) type IndexedChange = (usize, UnitChange);

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestError {
    /// The request is invalid.
    Invalid(String),
    /// The state of the cluster does not permit it.
    Conflict(String),
    /// Something in it exceeds a limit.
    TooLarge(String),
}

impl RequestError {
    fn invalid(message: impl Display) -> Self {
        RequestError::Invalid(message.to_string())
    }

    fn conflict(message: impl Display) -> Self {
        RequestError::Conflict(message.to_string())
    }

    fn too_large(message: impl Display) -> Self {
        RequestError::TooLarge(message.to_string())
    }
}
