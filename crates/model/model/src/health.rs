//! What the health check of a unit has found (`HealthCheck=`), as its machine reports it.
//!
//! Readers rarely need this module: [`Activity`](crate::Activity) includes the health. The options are
//! in [`HealthCheck`](crate::requirements::HealthCheck), and the rules in the crate `agent-plan`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::encoding::{is_default, lenient};
use crate::failed_checks::FailedChecks;
use crate::{MachineId, MachineStates};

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

/// The units whose checks show whether the failure of a unit has a cause outside of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peers {
    /// How many there are, without the unit itself.
    pub count: usize,
    /// How many of them are not ready.
    pub failing: usize,
    /// The one whose restart precedes that of the unit.
    pub ahead: Option<(UnitName, MachineId)>,
}

impl Peers {
    /// Returns the peers of a unit on a machine, from the `states` of its service.
    ///
    /// All machines derive the same order of restarts: a unit that is being restarted comes first, then
    /// the one with the fewest restarts. A unit that never recovers therefore holds up no other.
    pub fn in_service(
        states: &BTreeMap<UnitName, MachineStates>,
        unit: &UnitName,
        machine: &MachineId,
    ) -> Peers {
        let mut peers = Peers::default();
        let mut queue = Vec::new();
        for (name, states) in states {
            let is_of_service = service(name) == service(unit);
            for (id, state) in states.iter().filter(|_| is_of_service) {
                let Some(health) = &state.health else {
                    continue;
                };
                if (name, id) != (unit, machine) {
                    peers.count += 1;
                    peers.failing += usize::from(health.status != HealthStatus::Ready);
                }
                if health.recovering {
                    let is_waiting = health.status == HealthStatus::Unhealthy;
                    queue.push((is_waiting, health.restarts, name, id));
                }
            }
        }
        let first = queue.into_iter().min().map(|(.., name, id)| (name, id));
        let ahead = first.filter(|first| *first != (unit, machine));
        peers.ahead = ahead.map(|(name, id)| (name.clone(), id.clone()));
        peers
    }

    /// Whether the unit fails together with others, and they are the majority. The cause is then most
    /// likely something that all of them need, such as a database.
    pub fn fail_together(&self) -> bool {
        self.failing > 0 && 2 * (self.failing + 1) > self.count + 1
    }
}

/// What the instances of a template have in common, and no other unit has.
fn service(unit: &UnitName) -> (&str, bool, &str) {
    (unit.prefix(), unit.instance().is_some(), unit.suffix())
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
