//! What a deployment does with data, one step after the other, before its services change.
//!
//! The holder of a volume carries out the steps about its backups, and records their outcomes. The
//! leader carries out the others.

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::volume::VolumeName;

/// What becomes of the backups of `VolumeBackup=deployment`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum BackupPolicy {
    /// The deployment continues if a backup fails.
    #[default]
    Attempt,
    /// The deployment changes nothing if a backup fails.
    Require,
    /// No backup is made.
    Skip,
}

/// A task with its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DataStep {
    /// What to do.
    #[serde(flatten)]
    pub task: DataTask,
    /// None until the first attempt has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<StepOutcome>,
}

/// What a [`DataStep`] does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "task", rename_all = "kebab-case")]
pub enum DataTask {
    /// Makes a backup. A failure ends the deployment.
    BackUp(UnitBackup),
    /// Makes a backup. A failure is only reported.
    AttemptBackup(UnitBackup),
    /// Checks that a backup can be restored. A failure ends the deployment.
    Find(UnitBackup),
    /// Stops all units of the set.
    Stop,
    /// Gives the stopped units their next files, so that no dependency can start a replaced version.
    Load,
    /// Replaces the data of a unit. A failure leads to another attempt.
    Restore(UnitBackup),
    /// A task of a later release.
    #[serde(other)]
    Unknown,
}

/// A backup of the volumes of a unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UnitBackup {
    /// The unit.
    pub unit: UnitName,
    /// Its first volume, whose holder has the others too.
    pub volume: VolumeName,
    /// The ID of the backup; empty until it is made.
    #[serde(rename = "backup", default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The generation of each volume whose directory takes the place of a backup. An earlier undo has
    /// set them aside.
    #[serde(rename = "setAside", default, skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<u64>,
    /// The generation of each volume that a restore replaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<u64>,
}

impl UnitBackup {
    /// A backup that has yet to be made.
    pub fn new(unit: UnitName, volume: VolumeName) -> Self {
        UnitBackup {
            unit,
            volume,
            id: String::new(),
            set_aside: Vec::new(),
            replaced: Vec::new(),
        }
    }

    /// Names the data for people.
    pub fn describe(&self) -> String {
        if self.set_aside.is_empty() {
            format!("backup {:.8}", self.id)
        } else {
            "the replaced data".to_owned()
        }
    }
}

/// How the latest attempt of a step has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum StepOutcome {
    /// It has succeeded, with this result for people.
    Done(String),
    /// It has failed, for this reason.
    Failed(String),
}

impl DataTask {
    /// The backup that the task is about; none for a task of the leader.
    pub fn backup(&self) -> Option<&UnitBackup> {
        match self {
            DataTask::Find(backup) | DataTask::Restore(backup) => Some(backup),
            _ => self.new_backup(),
        }
    }

    /// The backup that the task makes.
    pub fn new_backup(&self) -> Option<&UnitBackup> {
        match self {
            DataTask::BackUp(backup) | DataTask::AttemptBackup(backup) => Some(backup),
            _ => None,
        }
    }
}

impl From<DataTask> for DataStep {
    fn from(task: DataTask) -> Self {
        DataStep {
            task,
            outcome: None,
        }
    }
}

impl DataStep {
    /// Whether the deployment goes on to the next step.
    pub fn has_passed(&self) -> bool {
        match self.outcome {
            Some(StepOutcome::Done(_)) => true,
            Some(StepOutcome::Failed(_)) => matches!(self.task, DataTask::AttemptBackup(_)),
            None => false,
        }
    }

    /// Why the latest attempt has failed.
    pub fn problem(&self) -> Option<&str> {
        match &self.outcome {
            Some(StepOutcome::Failed(problem)) => Some(problem),
            _ => None,
        }
    }

    /// Whether the step replaces data.
    pub fn is_restore(&self) -> bool {
        matches!(self.task, DataTask::Restore(_))
    }

    /// One line for people about what the step does, or has done.
    pub fn describe(&self) -> String {
        use DataTask::{AttemptBackup, BackUp, Find, Load, Restore, Stop, Unknown};
        use StepOutcome::{Done, Failed};
        let unit = self.task.backup().map_or("", |backup| backup.unit.as_str());
        match (&self.task, &self.outcome) {
            (BackUp(_) | AttemptBackup(_), None) => format!("Backing up {unit}"),
            (BackUp(_) | AttemptBackup(_), Some(Done(result))) => {
                format!("Unit {unit} saved in {result}")
            }
            (BackUp(_), Some(Failed(problem))) => format!("Unable to back up {unit}: {problem}"),
            (AttemptBackup(_), Some(Failed(problem))) => {
                format!("WARNING: continuing without a backup of {unit}: {problem}")
            }
            (Find(backup), None) => format!("Looking for {} of {unit}", backup.describe()),
            (Find(_), Some(Done(result))) => format!("Found {result}"),
            (Stop, None) => "Stopping all units of the set".to_owned(),
            (Stop, Some(_)) => "All units stopped".to_owned(),
            (Load, None) => "Loading the earlier unit files".to_owned(),
            (Load, Some(_)) => "Earlier unit files loaded".to_owned(),
            (Restore(_), None) => format!("Restoring the data of {unit}"),
            (Restore(_), Some(Done(result))) => format!("Unit {unit} restored from {result}"),
            (Find(_) | Restore(_), Some(Failed(problem))) => {
                format!("Unable to restore {unit}: {problem}")
            }
            (Unknown, _) => "Step of a later release".to_owned(),
        }
    }
}
