//! Sets and their deployments.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{Extensible, RolloutFailure, is_zero};
use crate::warning::{Warning, WarningKind};
use model::deployment::{self, Action, BackupPolicy, CredentialAction, DataStep, VariableNames};
use model::{DesiredState, Phase, Progress};

/// The content of a directory, which becomes the next deployment of a set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ApplyRequest {
    /// The files.
    pub files: Vec<DirectoryFile>,
    /// The namespace of the set, and of all that the directory has.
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
    /// Whether the values from `fleetctl credential set` stay, although the directory has others.
    #[serde(skip_serializing_if = "Not::not")]
    pub keep_credentials: bool,
    /// Whether one failure withdraws all changes.
    #[serde(skip_serializing_if = "Not::not")]
    pub atomic: bool,
    /// Whether to pause when one instance of each changed template runs the new version.
    #[serde(skip_serializing_if = "Not::not")]
    pub canary: bool,
    /// What becomes of the backups of `VolumeBackup=deployment`; by default, they are attempted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupPolicy>,
    /// Whether the name of the set is only that of the directory. The request is then refused if the
    /// set has units, and the directory has none of them.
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

/// A file of a directory. One without content is ignored, and named in a warning.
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
    /// The unit of the directory that the file is a link to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub link: String,
}

/// Returns a set to an earlier deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct UndoRequest {
    /// Its number. By default, the last one that succeeded before the present one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    /// The author's description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether the credentials keep their present values.
    #[serde(skip_serializing_if = "Not::not")]
    pub keep_credentials: bool,
    /// Whether the volumes return too, to the backups from before the undone deployment.
    #[serde(skip_serializing_if = "Not::not")]
    pub with_data: bool,
    /// Whether to plan only.
    #[serde(skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// Lets a deployment continue beyond its canaries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PromoteRequest {
    /// Its number, which must be that of the latest one. By default, the latest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<u64>,
}

/// What a request changes, or would change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Plan {
    /// The deployment that serves the request, without the units that stay as they are. If it has
    /// ended, the set is as the request describes it, and nothing was recorded.
    pub deployment: Deployment,
    /// Whether a unit or a credential changes.
    pub changes: bool,
    /// Whether the deployment was in progress already.
    #[serde(skip_serializing_if = "Not::not")]
    pub joined: bool,
    /// What the author should know, one line each.
    pub warnings: Vec<Warning>,
    /// Those of the warnings that name a `VolumeSize=` which a machine cannot provide.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shortfalls: Vec<Warning>,
    /// The units that stay as they are, and that systemd has skipped. Their conditions may be met by now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
    /// The units that need a backup first (`VolumeBackup=deployment`). The client makes these backups
    /// if the deployment has no steps: some machine has an earlier release.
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
    /// The latest deployment, without its units. None if an earlier release has created the units.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<Deployment>,
    /// When the latest request was refused, in seconds since the Unix epoch; 0 if it was not.
    #[serde(skip_serializing_if = "is_zero")]
    pub refused: u64,
    /// The variables that its directories were applied with.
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
    /// Whether one failure withdraws all changes.
    #[serde(skip_serializing_if = "Not::not")]
    pub atomic: bool,
    /// Whether it pauses at its canaries, and has not been promoted.
    #[serde(skip_serializing_if = "Not::not")]
    pub canary: bool,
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
    /// When it has its turn, from 1; 0 if it is not changed.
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
    /// The manifest of the unit's files in the first deployment, unless they are its template's.
    #[serde(rename = "fromFiles", skip_serializing_if = "Option::is_none")]
    pub from_files: Option<model::content::Digest>,
    /// The same for the second deployment.
    #[serde(rename = "toFiles", skip_serializing_if = "Option::is_none")]
    pub to_files: Option<model::content::Digest>,
}

impl Plan {
    /// Says that the changes are made without a deployment, and why.
    pub fn without_deployment(&mut self, cause: &str) {
        self.warnings.push(WarningKind::EarlierRelease.says(format!(
            "{cause}; fleetctl makes the changes itself: it must not be interrupted, keeps \
             no order and no history, and ignores --atomic"
        )));
        for unit in &mut self.deployment.units {
            unit.stage = 0;
        }
    }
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
