//! The record about the backups of a unit. The rules that use it are in `volume_plan::backups`.
//!
//! A repository may also contain backups of another cluster, such as a lost one. Each backup
//! therefore has a *series*, a random name that tells who made it, and a rising number.

use serde::{Deserialize, Serialize};

use crate::encoding::is_default;
use crate::{MachineId, UnknownFields};

/// How long after its time a backup or a verification counts as overdue.
const PATIENCE: u64 = 3600;

/// The record `backup/<unit>`: the backups of a unit's volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupRecord {
    /// Making backups. Its time is that of the data in the latest backup.
    #[serde(flatten)]
    pub backup: BackupJob,
    /// The verification, which reads the latest backup back (`VolumeVerify=`).
    #[serde(skip_serializing_if = "is_default")]
    pub verification: BackupJob,
    /// The failures of the latest checks.
    #[serde(skip_serializing_if = "is_default")]
    pub check: BackupCheck,
    /// The machines that have backups of the unit, the latest first.
    pub machines: Vec<MachineId>,
    /// Whether the latest backup is outside of the cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub outside: bool,
    /// Which backups this cluster has made.
    #[serde(skip_serializing_if = "is_default")]
    pub history: BackupHistory,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// Work on backups that recurs. Times are seconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupJob {
    /// The time of the latest success; 0 if there is none.
    pub time: u64,
    /// When the next run is due; 0 without a schedule.
    pub due: u64,
    /// The calendar times from which `due` was computed.
    pub schedule: Vec<String>,
    /// Why the latest attempt has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub problem: String,
}

/// The failures that checks have found. Each stays in the record until its check passes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupCheck {
    /// Why a restore would not find the latest backup.
    pub missing: Option<String>,
    /// The first error of `restic check`. It may concern only earlier backups.
    pub damage: Option<String>,
}

/// Tells a cluster's backups from others in the same repository, and orders them without a clock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupHistory {
    /// The random names under which the cluster has made backups. It continues the last series.
    pub series: Vec<String>,
    /// The highest number of a backup that the cluster has made or seen.
    pub number: u64,
    /// The ID of the latest backup.
    pub latest: String,
    /// Its time. If the record has another time, 1.3.0 has made a backup since.
    pub latest_time: u64,
    /// The time of the last backup that the cluster has made with 1.3.0, which numbers none.
    pub unnumbered_until: u64,
    /// The backups up to this number may have writes that the present data lacks, as after the
    /// restore of an older backup. They do not expire.
    pub diverged_at: Option<u64>,
    /// The hash of the backup destination (`fleetctl volume target`), once it had only this
    /// cluster's backups at the start of a backup, or a restore from it has happened. Until then,
    /// foreign backups there make the operator choose which backup to restore.
    pub settled_target: String,
}

impl BackupRecord {
    /// Whether a backup is somewhere else than on this machine.
    pub fn survives(&self, machine: &MachineId) -> bool {
        self.outside || self.machines != std::slice::from_ref(machine)
    }

    /// The machine that keeps the latest backup; none if that is outside of the cluster.
    pub fn keeper(&self) -> Option<&MachineId> {
        self.machines.first().filter(|_| !self.outside)
    }

    /// Why the unit lacks a backup that it should have. Continues "The backup of UNIT".
    pub fn fault(&self, now: u64) -> Option<String> {
        let fault = |job: &BackupJob, failed: &str, overdue: &str| {
            if job.problem.is_empty() {
                (job.due > 0 && now.saturating_sub(job.due) > PATIENCE).then(|| overdue.to_owned())
            } else {
                Some(format!("{failed}: {}", job.problem))
            }
        };
        fault(&self.backup, "has failed", "is overdue").or_else(|| {
            fault(
                &self.verification,
                "cannot be read back",
                "was not verified on time",
            )
        })
    }
}
