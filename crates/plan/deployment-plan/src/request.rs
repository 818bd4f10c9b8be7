//! What a client asks for: the content of a directory, or that of an earlier deployment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use unitfile::{Hash, UnitFile, UnitName};

use crate::jobs::is_due;
use model::credentials::{used_credentials, with_credential_versions};
use model::deployment::{
    Action, BackupPolicy, CredentialAction, DeployedCredential, Deployment, SetRecord, UnitBackup,
    VariableNames,
};
use model::{Cluster, DesiredState, Kind, MachineId, Phase};

/// Unit files by hash.
pub(crate) type Files = BTreeMap<Hash, Arc<UnitFile>>;

/// The desired state of a set.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The name of the set.
    pub set: Arc<str>,
    /// The units. Other instances of these templates get the file of their template.
    pub units: BTreeMap<UnitName, DesiredUnit>,
    /// The credentials, compared with those of the cluster.
    pub credentials: Vec<DeployedCredential>,
    /// The names of the credentials that the directory has. The others only stay in the set.
    pub own_credentials: Vec<String>,
    /// The variables that the client has replaced in the files.
    pub variables: VariableNames,
    /// Whether to remove the other units and credentials of the set. An undo removes only the units
    /// in `removals`.
    pub prune: bool,
    /// Other units of the set that are removed in any case.
    pub removals: BTreeSet<UnitName>,
    /// Whether to take over units of other sets.
    pub take_over: bool,
    /// Whether the operator has given the name of the set.
    pub is_set_given: bool,
    /// Whether one failure rolls all changes back.
    pub atomic: bool,
    /// Whether to pause when one instance of each changed template runs the new version.
    pub canary: bool,
    /// Whether the request changes only variables.
    pub only_variables: bool,
    /// Who asks, and why.
    pub origin: Origin,
    /// The earlier deployment to which the request returns.
    pub undoes: Option<u64>,
    /// Whether the operator has given its number.
    pub is_target_given: bool,
    /// What becomes of the backups of `VolumeBackup=deployment`.
    pub backups: BackupPolicy,
    /// The backups that an undo returns to.
    pub restores: Vec<UnitBackup>,
    /// The deployment at whose beginning that data was saved.
    pub data_before: Option<u64>,
}

/// A unit as the cluster is to have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredUnit {
    /// The unit file, with its drop-ins and the versions of its credentials.
    pub file: Arc<UnitFile>,
    /// The desired state. With none, an existing unit keeps its state and its set, and no unit is
    /// created.
    pub state: Option<DesiredState>,
}

/// Where a request comes from.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// A random text without slashes, which becomes the id of the deployment.
    pub id: Arc<str>,
    /// Who asks.
    pub author: Arc<str>,
    /// The time since the Unix epoch.
    pub time: Duration,
    /// The author's description; may be empty.
    pub message: String,
    /// The git commit of the directory; may be empty.
    pub commit: String,
    /// The path of the directory; may be empty.
    pub directory: String,
}

const BY_HAND: &str = "To use another backup, stop the units, run \"fleetctl volume restore\", and undo \
                       without --with-data";

/// Why a set cannot return to an earlier deployment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UndoError {
    /// The set has no deployments.
    #[error("the set {0:?} has no deployments")]
    UnknownSet(Arc<str>),
    /// The deployment is not among the kept ones.
    #[error("deployment {0} is not kept; \"fleetctl history --set\" lists those that are")]
    NotKept(u64),
    /// No deployment has succeeded before the present one.
    #[error("no deployment has succeeded before deployment {0}")]
    NoEarlier(u64),
    /// The latest `apply` was refused. An undo would take back the successful deployment before it,
    /// which the operator probably does not mean.
    #[error(
        "the last apply was refused and has changed nothing: the set is still at deployment {0}; \
         name an earlier one with --to"
    )]
    Refused(u64),
    /// The records have lost a part of the deployment.
    #[error("the cluster's store has lost a part of deployment {0}; apply its directory again")]
    Incomplete(u64),
    /// No deployment has changed a unit after the one to return to.
    #[error("no deployment has changed the set since deployment {0}")]
    NothingSince(u64),
    /// The first deployment to take back has made no backup.
    #[error(
        "no backup was made before deployment {0}; VolumeBackup=deployment makes one when its unit or a \
         job changes. {BY_HAND}"
    )]
    NoBackup(u64),
    /// The first deployment to take back has made no backup of this unit.
    #[error("no backup of {1} was made before deployment {0}. {BY_HAND}")]
    NoBackupOf(u64, UnitName),
    /// The first deployment to take back is an undo with data.
    #[error(
        "deployment {0} has returned the data already; \"fleetctl volume list\" shows what it has set aside"
    )]
    Restored(u64),
    /// The first deployment to take back is an undo with data, and the operator has not named the target.
    #[error("deployment {0} has returned the data already; \"--to {1} --with-data\" reverses that")]
    NeedsTarget(u64, u64),
    /// The unit has left the machine that has set its data aside.
    #[error("the replaced data of {0} is on machine {id}; run \"fleetctl move {0} {id}\" first", id = .1.short())]
    SetAsideElsewhere(UnitName, MachineId),
    /// The backup of this unit is a dump.
    #[error(
        "the backup of {0} is the output of VolumeDump=, which only its program can load; fetch it with \
         \"fleetctl volume restore --to\""
    )]
    Dump(UnitName),
}

impl Request {
    /// The request that returns a set to the deployment `to` or, by default, to the last one that
    /// succeeded before the present one. The request sets all credentials of that deployment again.
    /// A credential that is listed in `kept` gets the version from that list instead.
    ///
    /// # Errors
    /// If there is no such deployment.
    pub fn undo(
        cluster: &Cluster,
        set: &str,
        to: Option<u64>,
        kept: &[DeployedCredential],
        mut origin: Origin,
    ) -> Result<Request, UndoError> {
        let unknown = || UndoError::UnknownSet(set.into());
        let record = cluster.sets.get(set).ok_or_else(unknown)?;
        let number = match to {
            Some(number) => number,
            None => default_target(record, record.latest().ok_or_else(unknown)?)?,
        };
        let target = record.get(number).ok_or(UndoError::NotKept(number))?;
        let incomplete = || UndoError::Incomplete(number);
        let mut content = cluster.deployment_content(target).ok_or_else(incomplete)?;
        let kept: BTreeMap<&str, &DeployedCredential> = kept
            .iter()
            .map(|credential| (credential.name.as_str(), credential))
            .collect();
        let mut units = BTreeMap::new();
        for unit in content.units.iter().filter(|unit| unit.exists_afterwards()) {
            let stored = cluster.files.get(&unit.hash).ok_or_else(incomplete)?;
            let file = with_kept_credentials(&stored.file, &kept);
            // load an outdated job without running it
            let state = if is_outdated_job(cluster, record, target, &unit.name, &file) {
                unit.state.min(DesiredState::Loaded)
            } else {
                unit.state
            };
            let desired = DesiredUnit {
                file,
                state: (!unit.outside).then_some(state),
            };
            units.insert(unit.name.clone(), desired);
        }
        let credentials = &mut content.credentials;
        credentials.retain(|credential| credential.action != CredentialAction::Delete);
        for credential in credentials {
            if let Some(present) = kept.get(credential.name.as_str()) {
                credential.clone_from(present);
            }
            credential.action = CredentialAction::Set;
        }
        origin.commit.clone_from(&target.commit);
        origin.directory.clone_from(&target.directory);
        Ok(Request {
            set: set.into(),
            units,
            credentials: content.credentials,
            prune: true,
            removals: later_units(cluster, record, number),
            is_set_given: true,
            origin,
            undoes: Some(number),
            is_target_given: to.is_some(),
            ..Request::default()
        })
    }
}

/// Whether `file` is an earlier version of a job, which an undo to `target` must not run.
///
/// For example, the migration of deployment 4 must not run on the schema that deployment 5 has
/// left. It does run if it is still due: 4 was to run it, and no deployment has succeeded in that.
fn is_outdated_job(
    cluster: &Cluster,
    record: &SetRecord,
    target: &Deployment,
    name: &UnitName,
    file: &UnitFile,
) -> bool {
    let Some(present) = cluster.units.get(name) else {
        return false;
    };
    let is_job = Kind::of(name, file) == Kind::Job { remains: false };
    let requirements = present.requirements.as_ref();
    let is_global = requirements.is_some_and(|requirements| requirements.global);
    is_job && !is_global && present.hash != file.hash() && !is_due(cluster, record, target, present)
}

/// Returns `file` with the versions of the `kept` credentials in place of those that it names.
fn with_kept_credentials(
    file: &Arc<UnitFile>,
    kept: &BTreeMap<&str, &DeployedCredential>,
) -> Arc<UnitFile> {
    let used = used_credentials(file);
    if used
        .iter()
        .all(|credential| !kept.contains_key(credential.name.as_str()))
    {
        return Arc::clone(file);
    }
    let versions = used.into_iter().filter_map(|credential| {
        let present = kept
            .get(credential.name.as_str())
            .map(|kept| kept.version.clone());
        Some((credential.name, present.or(credential.version)?))
    });
    Arc::new(with_credential_versions(file, &versions.collect()))
}

/// The units that deployments after `number` have created, and the instances of such templates. Units
/// that were adopted, and other instances that `fleetctl scale` has started, are not among them.
fn later_units(cluster: &Cluster, record: &SetRecord, number: u64) -> BTreeSet<UnitName> {
    let later = record
        .deployments
        .iter()
        .filter(|deployment| deployment.number > number);
    let units = later.filter_map(|deployment| cluster.deployment_content(deployment));
    let units = units.flat_map(|content| content.units);
    let added = units.filter(|unit| unit.action == Action::Add);
    let added = BTreeSet::from_iter(added.map(|unit| unit.name));
    let is_later = |name: &&UnitName| {
        added.contains(*name)
            || name
                .template()
                .is_some_and(|template| added.contains(&template))
    };
    cluster.units.keys().filter(is_later).cloned().collect()
}

/// The deployment to which an undo without `--to` returns. If 7 is the present one, 6 has failed
/// and 5 has succeeded, that is 5.
fn default_target(record: &SetRecord, present: &Deployment) -> Result<u64, UndoError> {
    let has_succeeded = |deployment: &Deployment| deployment.phase == Phase::Succeeded;
    if record.refused.is_some() && has_succeeded(present) {
        return Err(UndoError::Refused(present.number));
    }
    // keep the target of an unfinished or failed undo, so that a repeated command joins or retries
    // it
    if let Some(target) = present.undoes.filter(|_| !has_succeeded(present)) {
        return Ok(target);
    }
    let mut earlier = record.deployments.iter().skip(1);
    let target = earlier
        .find(|deployment| has_succeeded(deployment))
        .map(|deployment| deployment.number);
    target.ok_or(UndoError::NoEarlier(present.number))
}
