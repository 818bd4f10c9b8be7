//! What the health check of a unit has found (`HealthCheck=`), as its machine reports it.
//!
//! Readers rarely need this module: [`Activity`](crate::Activity) includes the health. The options are
//! in [`HealthCheck`](crate::requirements::HealthCheck), and the rules in the crate `agent-plan`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::encoding::{is_default, lenient};
use crate::failed_checks::FailedChecks;

/// The health of a unit that is up and has a check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The verdict about the present run of the unit.
    #[serde(with = "lenient")]
    pub status: HealthStatus,
    /// Since when the unit has this status, in seconds since the Unix epoch.
    pub since: u64,
    /// The output of a recent check that failed, in one line; empty while the unit is ready.
    #[serde(skip_serializing_if = "is_default")]
    pub output: String,
    /// The redirect with which the check has passed, such as `HTTP 301 Moved Permanently to /a/`.
    #[serde(skip_serializing_if = "is_default")]
    pub redirect: String,
    /// The names whose `NameCheck=` passes.
    #[serde(skip_serializing_if = "is_default")]
    pub names: BTreeSet<String>,
    /// How often in a row fleetd has restarted the unit because it was unhealthy.
    #[serde(skip_serializing_if = "is_default")]
    pub restarts: u32,
    /// Whether the machine is going to restart the unit, or has done so and awaits the outcome.
    #[serde(skip_serializing_if = "is_default")]
    pub recovering: bool,
    /// Whether the ready unit has not passed a check since it was reloaded or got another check. It stays
    /// an endpoint, and a rollout waits.
    #[serde(skip_serializing_if = "is_default")]
    pub unconfirmed: bool,
    /// The checks that this version has failed while it was ready; none if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_checks: Option<Box<FailedChecks>>,
}

/// The verdict of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HealthStatus {
    /// The check has not passed since the unit was started.
    #[default]
    Starting,
    /// The check passes.
    Ready,
    /// The check has stopped passing, or has not passed within `HealthCheckStartSec=`.
    Unhealthy,
}

impl Health {
    /// Explains why the unit is not ready. Empty if it is, or if no check has failed yet.
    pub fn explanation(&self) -> String {
        let output = &self.output;
        match self.status {
            _ if output.is_empty() => String::new(),
            HealthStatus::Ready => String::new(),
            HealthStatus::Starting => format!("health check has not passed yet: {output}"),
            HealthStatus::Unhealthy => format!("health check failed: {output}"),
        }
    }
}

/// A text that is not the name of a [`HealthStatus`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown health status {0:?}")]
pub struct HealthStatusError(String);

impl fmt::Display for HealthStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            HealthStatus::Starting => "starting",
            HealthStatus::Ready => "ready",
            HealthStatus::Unhealthy => "unhealthy",
        })
    }
}

impl FromStr for HealthStatus {
    type Err = HealthStatusError;

    fn from_str(text: &str) -> Result<Self, HealthStatusError> {
        match text {
            "starting" => Ok(HealthStatus::Starting),
            "ready" => Ok(HealthStatus::Ready),
            "unhealthy" => Ok(HealthStatus::Unhealthy),
            _ => Err(HealthStatusError(text.to_owned())),
        }
    }
}
