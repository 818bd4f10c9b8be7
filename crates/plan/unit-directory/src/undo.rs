//! Finds the unit files with which a unit, or a template with its instances, returns to an earlier
//! version.

mod choice;

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{Credential, Deployment, Rollout, UnitUndo, UnitUndoRequest, UnitVersion};
use api_types::warning::Warning;
use model::credentials::{used_credentials, with_credential_versions};
use model::{Phase, Progress};
use unitfile::{UnitFile, UnitName};

use crate::{missing_credential, returning_credentials};
use choice::History;

/// The least number of digits that identify a version.
const MIN_DIGITS: usize = 4;

/// What the cluster remembers about a unit, or about a template and its instances.
#[derive(Debug, Default)]
pub struct ServiceHistory {
    /// The versions of each unit, latest first.
    pub units: Vec<(String, Vec<(UnitVersion, UnitFile)>)>,
    /// The latest rollout of the service.
    pub rollout: Option<Rollout>,
    /// When the latest request for the unit's set was refused, in seconds since the Unix epoch.
    pub refused_at: Option<u64>,
    /// The latest deployment of that set, with its units.
    pub latest: Option<Deployment>,
    /// The deployment of that set to which the request wants to return.
    pub requested: RequestedDeployment,
    /// The present credentials.
    pub credentials: Vec<Credential>,
}

/// What is known about the deployment whose number a request has.
#[derive(Debug, Default)]
pub enum RequestedDeployment {
    /// The request has no number, or the unit has no set.
    #[default]
    None,
    /// It cannot be read, for this reason.
    Unavailable(String),
    /// The deployment, with its units.
    Found(Box<Deployment>),
}

/// The return of a unit, or of a template with its instances, to an earlier version.
#[derive(Debug)]
pub struct Undo {
    /// The versions and the warnings, without `units`.
    pub response: UnitUndo,
    /// The name of each unit with the file to submit.
    pub files: Vec<(String, UnitFile)>,
}

/// Why a unit cannot return to an earlier version.
#[derive(Debug, thiserror::Error)]
pub enum UndoError {
    /// The cluster has neither the unit nor an instance of it.
    #[error("unit does not exist")]
    NoSuchUnit,
    /// The unit has only its present version.
    #[error("{0} has no earlier version")]
    NoEarlierVersion(UnitName),
    /// The unit does not keep a version whose hash begins so.
    #[error("{0} has no version {1}; \"fleetctl history {0}\" lists those it has")]
    NoSuchVersion(UnitName, String),
    /// The version to return to is not the one that the request has confirmed.
    #[error("{0} has got another version in the meantime; nothing was changed")]
    NotConfirmed(UnitName),
    /// The deployment cannot be read.
    #[error("{0}")]
    NoDeployment(String),
    /// The deployment does not have the unit.
    #[error("deployment {1} does not have {0}")]
    NotDeployed(UnitName, u64),
    /// An instance differs from its template, and has no version of that time.
    #[error("{0} has a file of its own, and no version of that time; use \"fleetctl undo --set\"")]
    NoCounterpart(String),
    /// The present value of this credential is to be kept, and it has none.
    #[error("{}", missing_credential(.0))]
    NoCredential(String),
}

/// Whether `unit` is the named one, or an instance of it.
pub fn is_undone_with(name: &UnitName, unit: &str) -> bool {
    UnitName::parse(unit).is_ok_and(|unit| unit == *name || unit.template().as_ref() == Some(name))
}

impl Undo {
    fn new(present: &UnitVersion, previous: &UnitVersion, files: Vec<(String, UnitFile)>) -> Self {
        let response = UnitUndo {
            present: present.clone(),
            previous: previous.clone(),
            ..UnitUndo::default()
        };
        Undo { response, files }
    }

    /// Gives the earlier files the `present` version of each credential. Adds a note if the unit
    /// `name` then does not change at all.
    fn keep_credentials(
        &mut self,
        name: &UnitName,
        present: &BTreeMap<String, String>,
    ) -> Result<(), UndoError> {
        for (_, file) in &mut self.files {
            for used in used_credentials(file) {
                if !present.contains_key(&used.name) {
                    return Err(UndoError::NoCredential(used.name));
                }
            }
            *file = with_credential_versions(file, present);
        }
        let is_unchanged = self.files.iter().any(|(unit, file)| {
            unit == name.as_str() && file.hash().to_string() == self.response.present.hash
        });
        if is_unchanged {
            let note = "That version differs only in its credentials; --to names an earlier one";
            self.response.warnings.push(Warning::note(note.to_owned()));
        }
        Ok(())
    }

    /// Warns of the credentials of which the earlier files name another version than `present`.
    fn warn_of_returning_credentials(&mut self, present: &BTreeMap<String, String>) {
        let mut returning = BTreeSet::new();
        for (_, file) in &self.files {
            for used in used_credentials(file) {
                if let Some((name, version)) = present.get_key_value(&used.name)
                    && used.version.is_some_and(|earlier| earlier != *version)
                {
                    returning.insert(name.as_str());
                }
            }
        }
        let warning = returning_credentials(returning);
        self.response.warnings.extend(warning);
    }
}

impl ServiceHistory {
    /// Plans the undo of `name`.
    ///
    /// # Errors
    /// If the version is not kept.
    pub fn undo(mut self, name: &UnitName, request: &UnitUndoRequest) -> Result<Undo, UndoError> {
        let units = std::mem::take(&mut self.units).into_iter();
        let histories = Vec::from_iter(units.filter_map(|(name, all)| History::new(name, all)));
        if histories.is_empty() {
            return Err(UndoError::NoSuchUnit);
        }
        let mut undo = match request.to.as_str() {
            "" => choice::previous(&histories)
                .ok_or_else(|| UndoError::NoEarlierVersion(name.clone()))?,
            to => self.undo_to(name, to, &histories)?,
        };
        // In `apply || undo`, the failed apply may have been rolled back already. The undo must
        // then change nothing, or it would also take back the last good version.
        let is_chosen = !request.to.is_empty() || !request.confirmed.is_empty();
        undo.response.withdrawn = !is_chosen && self.is_withdrawn(name, undo.response.present.time);
        if !request.confirmed.is_empty() && request.confirmed != undo.response.previous.hash {
            return Err(UndoError::NotConfirmed(name.clone()));
        }
        let versions = self
            .credentials
            .iter()
            .map(|credential| (credential.name.clone(), credential.version.clone()));
        let present = BTreeMap::from_iter(versions);
        if request.keep_credentials {
            undo.keep_credentials(name, &present)?;
        } else {
            undo.warn_of_returning_credentials(&present);
        }
        Ok(undo)
    }

    /// Plans the return to `to`, which is tried first as the beginning of a hash, and then as the
    /// number of a deployment.
    fn undo_to(&self, name: &UnitName, to: &str, histories: &[History]) -> Result<Undo, UndoError> {
        if let Some(undo) = choice::version(histories, to).filter(|_| to.len() >= MIN_DIGITS) {
            return undo;
        }
        let missing = |version: String| Err(UndoError::NoSuchVersion(name.clone(), version));
        let deployment = match &self.requested {
            RequestedDeployment::None => return missing(to.to_owned()),
            RequestedDeployment::Unavailable(reason) => {
                return Err(UndoError::NoDeployment(reason.clone()));
            }
            RequestedDeployment::Found(deployment) => deployment,
        };
        let unit = deployment
            .units
            .iter()
            .find(|unit| unit.name == name.as_str());
        let unit = unit.ok_or_else(|| UndoError::NotDeployed(name.clone(), deployment.number))?;
        choice::version(histories, &unit.hash)
            .unwrap_or_else(|| missing(format!("{:.7}", unit.hash)))
    }

    /// Whether an attempt to change the unit after `since` was withdrawn, did not get its turn, or was
    /// refused.
    fn is_withdrawn(&self, name: &UnitName, since: u64) -> bool {
        use Progress::{NotReached, RolledBack, RollingBack};
        let by_rollout = self.rollout.iter().any(|rollout| {
            let mut changed = rollout.units.iter().filter(|unit| unit.from != unit.to);
            (rollout.state == Phase::Failed || rollout.state == Phase::Restoring)
                && rollout.time >= since
                && changed.any(|unit| is_undone_with(name, &unit.name))
        });
        let by_deployment = self.latest.iter().any(|latest| {
            let mut units = latest
                .units
                .iter()
                .filter(|unit| is_undone_with(name, &unit.name));
            !latest.failures.is_empty()
                && (!latest.has_ended() || latest.ended >= since)
                && units.any(|unit| {
                    matches!(
                        unit.progress.known(),
                        Some(NotReached | RollingBack | RolledBack)
                    )
                })
        });
        let by_refusal = self.refused_at.is_some_and(|time| time >= since);
        by_rollout || by_deployment || by_refusal
    }
}
