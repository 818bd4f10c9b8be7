//! Sets and their deployments.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{Extensible, RolloutFailure, is_zero};
use crate::warning::Warning;
use model::deployment::{self, Action, BackupPolicy, CredentialAction, DataStep, VariableNames};
use model::{DesiredState, Phase, Progress};

/// The content of a directory, which becomes the next deployment of a set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ApplyRequest {
    /// The files.
    pub files: Vec<DirectoryFile>,
    /// The namespace of the set, and of the units and credentials in the directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<model::Namespace>,
    /// Whether to accept paths and names that a unit of another namespace uses, too.
    #[serde(skip_serializing_if = "Not::not")]
    pub allow_shared: bool,
    /// Whether to remove the units and credentials of the set that the directory does not have.
    #[serde(skip_serializing_if = "Not::not")]
    pub prune: bool,
    /// Whether to take over units and credentials of other sets.
    #[serde(skip_serializing_if = "Not::not")]
    pub take_over: bool,
    /// Whether to keep values from `fleetctl credential set` instead of replacing them with the
    /// directory's values.
    #[serde(skip_serializing_if = "Not::not")]
    pub keep_credentials: bool,
    /// Whether one failure rolls back all changes of the deployment.
    #[serde(skip_serializing_if = "Not::not")]
    pub atomic: bool,
    /// Whether to pause when one instance of each changed template runs the new version.
    #[serde(skip_serializing_if = "Not::not")]
    pub canary: bool,
    /// Whether the backups for `VolumeBackup=deployment` are attempted (the default), required or
    /// skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupPolicy>,
    /// Whether the client took the set's name from the directory because the user gave none. The
    /// request is then refused if the set has units and the directory has none of them: the set
    /// probably belongs to another directory with the same name.
    #[serde(skip_serializing_if = "Not::not")]
    pub default_name: bool,
    /// The author's description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The git commit of the directory.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The path of the directory. It tells two directories with the same name apart.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// The variables that the client has replaced in the files. The set remembers their names.
    #[serde(skip_serializing_if = "VariableNames::is_empty")]
    pub variables: VariableNames,
}

/// A file of the directory. A file without content is ignored, with a warning.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DirectoryFile {
    /// The path below the directory.
    pub path: String,
    /// The content as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The content in Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// If the file is a symbolic link to a unit in the directory, the name of that unit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub link: String,
}

/// Returns a set to an earlier deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct UndoRequest {
    /// The number of the deployment to return to. By default, the last deployment that succeeded
    /// before the present one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    /// The author's description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether the credentials keep their present values.
    #[serde(skip_serializing_if = "Not::not")]
    pub keep_credentials: bool,
    /// Whether to also restore the volumes, from the backups made before the undone deployment.
    #[serde(skip_serializing_if = "Not::not")]
    pub with_data: bool,
    /// Whether to only return the plan, and change nothing.
    #[serde(skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// Lets a deployment continue beyond its canaries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PromoteRequest {
    /// The number of the deployment to promote. If given, it must be the set's latest deployment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<u64>,
}

/// What a request changes, or would change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Plan {
    /// The deployment that carries out the request; its `units` omit the unchanged units. If the
    /// set already matches the request, nothing is recorded, and this is the latest deployment,
    /// which has ended.
    pub deployment: Deployment,
    /// Whether a unit or a credential changes.
    pub changes: bool,
    /// Whether a deployment in progress already does what the request asks, so that no new
    /// deployment begins.
    #[serde(skip_serializing_if = "Not::not")]
    pub joined: bool,
    /// Warnings about the request, one line each.
    pub warnings: Vec<Warning>,
    /// The warnings about a `VolumeSize=` that a machine cannot provide. They are also in
    /// `warnings`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shortfalls: Vec<Warning>,
    /// The unchanged units that systemd has not started because a condition was not met. The
    /// condition may be met by now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
    /// The units that need a backup before they change (`VolumeBackup=deployment`). The backups are
    /// among `deployment.steps`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<String>,
}

/// The units that `fleetctl apply` has created from one directory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Set {
    /// The name of the set.
    pub name: String,
    /// The number of its units, without templates.
    pub units: usize,
    /// How many of them should run and do not.
    pub down: usize,
    /// The latest deployment, without its units. None if the units were stored without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<Deployment>,
    /// When the latest request was refused, in seconds since the Unix epoch; 0 if it was not.
    #[serde(skip_serializing_if = "is_zero")]
    pub refused: u64,
    /// The names of the variables with which the set has been applied.
    #[serde(skip_serializing_if = "VariableNames::is_empty")]
    pub variables: VariableNames,
}

/// One change of a whole set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Deployment {
    /// The name of the set.
    pub set: String,
    /// Counts the deployments of the set, from 1.
    pub number: u64,
    /// How far it is, or its outcome.
    pub state: Extensible<Phase>,
    /// When it was requested, in seconds since the Unix epoch.
    pub time: u64,
    /// When it ended; 0 until then.
    #[serde(skip_serializing_if = "is_zero")]
    pub ended: u64,
    /// Who requested it.
    pub author: String,
    /// The author's description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The git commit of the directory, with `-dirty` if files differed from it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// Whether one failure rolls back all changes of the deployment.
    #[serde(skip_serializing_if = "Not::not")]
    pub atomic: bool,
    /// Whether it pauses at its canaries, and has not been promoted.
    #[serde(skip_serializing_if = "Not::not")]
    pub canary: bool,
    /// Whether it changes only variables, and leaves stopped units stopped.
    #[serde(rename = "onlyVariables", skip_serializing_if = "Not::not")]
    pub only_variables: bool,
    /// The earlier deployment to which this one returns.
    #[serde(rename = "returnsTo", skip_serializing_if = "Option::is_none")]
    pub returns_to: Option<u64>,
    /// The backups and restores before its services change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<DataStep>,
    /// The first failure of each service that has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<RolloutFailure>,
    /// The units, ordered by name. Empty in lists of deployments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<DeploymentUnit>,
    /// The number of units that stay as they are and are not listed.
    #[serde(skip_serializing_if = "is_zero")]
    pub unchanged: u64,
    /// The credentials, ordered by name. Empty in lists of deployments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<DeploymentCredential>,
}

/// A unit of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct DeploymentUnit {
    /// The name of the unit.
    pub name: String,
    /// How far the unit is.
    #[serde(with = "super::progress::in_deployment")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub progress: Extensible<Progress>,
    /// What happens to it.
    #[serde(skip_serializing_if = "Extensible::is_absent")]
    pub action: Extensible<Action>,
    /// Why, in a few words: `ExecStart=, credential web.conf`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The stage of the deployment in which the unit changes, from 1; 0 if it does not change.
    #[serde(skip_serializing_if = "is_zero")]
    pub stage: u64,
    /// The hash of its unit file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hash: String,
    /// The hash of its unit file before the change; empty if it is new or not changed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub previous_hash: String,
    /// The desired state that it gets.
    #[serde(skip_serializing_if = "Extensible::is_absent")]
    pub desired_state: Extensible<DesiredState>,
    /// The machine to which it is scheduled now; empty if it has none, or is global.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// Whether it is global.
    #[serde(skip_serializing_if = "Not::not")]
    pub global: bool,
}

/// A credential of a deployment, without its value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeploymentCredential {
    /// The name of the credential.
    pub name: String,
    /// The version of its value.
    pub version: String,
    /// What happens to it.
    pub action: Extensible<CredentialAction>,
}

/// The differences between two deployments of a set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SetDiff {
    /// The number of the first deployment; 0 stands for the empty set.
    pub from: u64,
    /// The number of the second one.
    pub to: u64,
    /// The units that differ, ordered by name. Instances that change only with their template are
    /// left out.
    pub units: Vec<Difference>,
    /// The credentials that differ, ordered by name.
    pub credentials: Vec<Difference>,
}

/// A unit or a credential that differs between two deployments.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Difference {
    /// Its name.
    pub name: String,
    /// Its version in the first deployment; empty if that one does not have it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// Its version in the second deployment; empty if that one does not have it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub to: String,
    /// The hunks of a unified diff. Empty for a credential, for a unit that differs only in its
    /// credentials, and for an instance with the file of its template.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lines: String,
    /// The digest of the manifest that lists the unit's shipped files in the first deployment.
    /// Absent if it has none, and for an instance with the unit file of its template.
    #[serde(rename = "fromFiles", skip_serializing_if = "Option::is_none")]
    pub from_files: Option<model::content::Digest>,
    /// Like `fromFiles`, for the second deployment.
    #[serde(rename = "toFiles", skip_serializing_if = "Option::is_none")]
    pub to_files: Option<model::content::Digest>,
}

impl Deployment {
    /// Creates the object of a deployment, without its units and credentials.
    pub fn new(set: &str, deployment: &deployment::Deployment) -> Self {
        Deployment {
            set: set.to_owned(),
            number: deployment.number,
            state: deployment.phase.into(),
            time: deployment.time,
            ended: deployment.ended,
            author: deployment.author.to_string(),
            message: deployment.message.clone(),
            commit: deployment.commit.clone(),
            atomic: deployment.atomic,
            only_variables: deployment.only_variables,
            canary: deployment.canary,
            returns_to: deployment.undoes,
            steps: deployment.steps.clone(),
            failures: deployment.failures.iter().map(Into::into).collect(),
            ..Deployment::default()
        }
    }

    /// Whether the deployment has its outcome.
    pub fn has_ended(&self) -> bool {
        let state = self.state.known();
        state.map_or(self.ended > 0, |state| !state.is_active())
    }

    /// Whether the deployment returns data together with the programs.
    pub fn restores_data(&self) -> bool {
        self.steps.iter().any(DataStep::is_restore)
    }

    /// Whether the deployment waits for a promotion.
    pub fn is_paused(&self) -> bool {
        self.state == Phase::Paused
    }

    /// The beginning of the git commit, as git abbreviates it.
    pub fn short_commit(&self) -> String {
        let (hash, suffix) = self
            .commit
            .split_at(self.commit.find('-').unwrap_or(self.commit.len()));
        let is_hash = hash.len() >= 40 && hash.bytes().all(|it| it.is_ascii_hexdigit());
        if is_hash {
            format!("{hash:.7}{suffix}")
        } else {
            self.commit.clone()
        }
    }

    /// The message, or else what the deployment returns to.
    pub fn description(&self) -> String {
        let data = if self.restores_data() {
            " with data"
        } else {
            ""
        };
        match self.returns_to {
            Some(number) if self.message.is_empty() => format!("undo to {number}{data}"),
            Some(number) => format!("undo to {number}{data}: {}", self.message),
            None => self.message.clone(),
        }
    }
}
