//! The states with which the volumes of a unit could continue.

use serde::{Deserialize, Serialize};

/// The answer to `GET /fleet/v2/volumes/candidates`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct VolumeCandidates {
    /// The candidates, grouped by volume, with the newest data first.
    pub candidates: Vec<VolumeCandidate>,
}

/// Data with which a volume could continue: its directory, a replica, or a directory that was set
/// aside. Only complete data on machines that are online is listed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct VolumeCandidate {
    /// The name of the volume.
    pub volume: String,
    /// The machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Where the directory is; none for a replica.
    pub path: Option<String>,
    /// The time of its data in seconds since the Unix epoch, if that is known.
    pub time: Option<u64>,
    /// Whether it is on the machine that the action `adopt` chooses if the request has no
    /// `machineID`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub preferred: bool,
    /// Whether the latest restore, adoption or failover has set it aside.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub previous: bool,
    /// Whether it is, or was, a replica that differs from the data that it should have copied.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
}
