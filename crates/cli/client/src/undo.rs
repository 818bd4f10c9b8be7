//! Finds the unit files with which a unit or a service returns to an earlier version.

mod choice;

use api_types::v2::{Set, UnitVersion};
use futures_util::{StreamExt, TryStreamExt, stream};
use model::Rollout;
use model::deployment::Progress;
use model::rollout::RolloutPhase;
use unitfile::{UnitFile, UnitName};

use crate::{CONCURRENT_REQUESTS, Client, ClientError};
use choice::History;

/// The least number of digits that identify a version.
const MIN_DIGITS: usize = 4;

/// The return of a unit, or of a template with its instances, to an earlier version.
#[derive(Debug)]
pub struct Undo {
    /// The present version of the unit or, if only instances change, of one of them.
    pub present: UnitVersion,
    /// The version that it returns to.
    pub previous: UnitVersion,
    /// The name of each unit with the file to submit.
    pub files: Vec<(String, UnitFile)>,
}

/// Why a unit cannot return to the version that was asked for.
#[derive(Debug, thiserror::Error)]
pub enum UndoError {
    /// A request has failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The unit does not keep such a version.
    #[error("{unit} has no version {version}; \"fleetctl history {unit}\" lists those it has")]
    NoSuchVersion {
        /// The unit.
        unit: UnitName,
        /// The beginning of the version's hash.
        version: String,
    },
    /// The deployment does not have the unit.
    #[error("deployment {1} does not have {0}")]
    NotDeployed(UnitName, u64),
    /// An instance differs from its template, and has no version of that time.
    #[error("{0} has a file of its own, and no version of that time; use \"fleetctl undo --set\"")]
    NoCounterpart(String),
}

impl Client {
    /// Plans the return to the previous version, and changes nothing. `None` if there is no such unit,
    /// or no earlier version.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn plan_undo(&self, name: &UnitName) -> Result<Option<Undo>, ClientError> {
        Ok(choice::previous(&self.histories(name).await?))
    }

    /// Plans the return to a version, and changes nothing. `to` is the beginning of its hash, or the
    /// number of a deployment of the unit's set.
    ///
    /// # Errors
    /// If a request fails, or the version is not kept.
    pub async fn plan_undo_to(&self, name: &UnitName, to: &str) -> Result<Undo, UndoError> {
        let histories = self.histories(name).await?;
        let by_hash = |hash: &str| choice::version(&histories, hash);
        if let Some(undo) = by_hash(to).filter(|_| to.len() >= MIN_DIGITS) {
            return undo;
        }
        let mut version = to.to_owned();
        if let Ok(number) = to.parse()
            && let Some(set) = self.set_of(name).await?
        {
            let units = self.deployment(&set.name, number).await?.units;
            let unit = units.iter().find(|unit| unit.name == name.as_str());
            let unit = unit.ok_or_else(|| UndoError::NotDeployed(name.clone(), number))?;
            if let Some(undo) = by_hash(&unit.hash) {
                return undo;
            }
            version = format!("{:.7}", unit.hash);
        }
        let unit = name.clone();
        Err(UndoError::NoSuchVersion { unit, version })
    }

    /// Whether the latest attempt to change a unit has left it as it was: the new version was
    /// withdrawn, did not get its turn, or was refused. `present` is the version that it has.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn was_change_withdrawn(
        &self,
        name: &UnitName,
        present: &UnitVersion,
    ) -> Result<bool, ClientError> {
        let rollouts = self.rollouts(Some(Rollout::service(name).as_str())).await?;
        let is_withdrawn = rollouts.iter().any(|rollout| {
            let mut changed = rollout.units.iter().filter(|unit| unit.from != unit.to);
            (rollout.state == RolloutPhase::Failed || rollout.state == RolloutPhase::Restoring)
                && rollout.time >= present.time
                && changed.any(|unit| is_affected(name, &unit.name))
        });
        if is_withdrawn {
            return Ok(true);
        }
        let Some(set) = self.set_of(name).await? else {
            return Ok(false);
        };
        if set.refused > 0 && set.refused >= present.time {
            return Ok(true);
        }
        let latest = set.deployment.filter(|latest| {
            !latest.failures.is_empty() && (!latest.has_ended() || latest.ended >= present.time)
        });
        let Some(latest) = latest else {
            return Ok(false);
        };
        let units = self.deployment(&set.name, latest.number).await?.units;
        let mut affected = units.iter().filter(|unit| is_affected(name, &unit.name));
        Ok(affected.any(|unit| {
            use Progress::{Skipped, Withdrawing, Withdrawn};
            matches!(
                unit.progress.known(),
                Some(Skipped | Withdrawing | Withdrawn)
            )
        }))
    }

    /// The set of a unit. `None` if it has none, or the server has no deployments.
    async fn set_of(&self, name: &UnitName) -> Result<Option<Set>, ClientError> {
        let units = self.unit_summaries().await?;
        let unit = units.iter().find(|unit| unit.name == name.as_str());
        let Some(unit) = unit.filter(|unit| !unit.set.is_empty()) else {
            return Ok(None);
        };
        match self.sets().await {
            Err(error) if error.lacks_deployments() => Ok(None),
            sets => Ok(sets?.into_iter().find(|set| set.name == unit.set)),
        }
    }

    /// The versions of a unit or, for a template, of the template and its instances.
    async fn histories(&self, name: &UnitName) -> Result<Vec<History>, ClientError> {
        let units = if name.is_template() {
            self.units().await?
        } else {
            Vec::from_iter(self.unit(name.as_str()).await?)
        };
        let names = units.into_iter().map(|unit| unit.name);
        let names: Vec<String> = names.filter(|unit| is_affected(name, unit)).collect();
        let histories = stream::iter(names).map(|unit| async move {
            let versions = self.unit_versions(&unit).await?;
            Ok::<_, ClientError>(History::new(unit, versions)?)
        });
        let histories = histories.buffered(CONCURRENT_REQUESTS);
        let histories: Vec<Option<History>> = histories.try_collect().await?;
        Ok(histories.into_iter().flatten().collect())
    }
}

/// Whether `unit` is the named one, or an instance of it.
fn is_affected(name: &UnitName, unit: &str) -> bool {
    UnitName::parse(unit).is_ok_and(|unit| unit == *name || unit.template().as_ref() == Some(name))
}
