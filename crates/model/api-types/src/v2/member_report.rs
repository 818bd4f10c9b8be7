//! What a member sees of its disk, its clock and its links to other members.

use std::ops::Not;

use model::condition::Condition;
use serde::{Deserialize, Serialize};

/// Asks a member for a [`MemberReport`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct ReportRequest {
    /// The IDs of the members to connect to.
    pub members: Vec<String>,
}

/// The observations of one member.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct MemberReport {
    /// The machine that reports.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Whether its embedded store has a leader and accepts writes.
    pub writable: bool,
    /// Whether its watches are current and its writes succeed; `None` from releases up to 1.4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<Condition>,
    /// Whether it has sent an alarm about an outage, and not yet about its end.
    #[serde(skip_serializing_if = "Not::not")]
    pub outage_reported: bool,
    /// The result of a write to its embedded store; `None` if no write was tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskState>,
    /// Why its latest automatic backup has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_error: Option<String>,
    /// Its connections to other members.
    pub links: Vec<Link>,
    /// By how many milliseconds its clock is ahead of the asking machine's clock; negative if it is
    /// behind. This is the smallest difference that fits the measurement, so that network delays do
    /// not look like a wrong clock.
    pub clock_ahead_millis: i64,
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum DiskState {
    /// The write is durable.
    Works,
    /// The write has not ended.
    Pending {
        /// For how long it has lasted.
        seconds: u64,
    },
    /// The write has failed.
    Failed {
        /// The error.
        error: String,
    },
    /// A state of a later release.
    #[serde(other)]
    Unknown,
}

/// The result of a test connection to the cluster port of another member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Link {
    /// The other member.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// What became of the connection.
    #[serde(flatten)]
    pub state: LinkState,
    /// Whether a request of the other member arrived during the test.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub heard: bool,
}

/// What became of a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum LinkState {
    /// Small and large packets pass in both directions.
    Works,
    /// The connection was neither accepted nor refused.
    Unreachable,
    /// The connection was refused.
    Refused,
    /// The connection was accepted, but fleetd did not answer in time.
    NoAnswer,
    /// fleetd answers in small packets at once, but not in large ones.
    LargePacketsLost,
    /// The TLS handshake failed.
    Failed {
        /// The error.
        error: String,
    },
    /// A state of a later release.
    #[serde(other)]
    Unknown,
}
