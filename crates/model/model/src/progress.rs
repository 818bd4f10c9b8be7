//! How far the change of one unit is, in an operation, a rollout or a deployment.
//!
//! All three use [`Progress`]. Rollouts and deployments have their own words for some of its values
//! in records and in the API. Stored records and clients have those words, so a [`Spelling`]
//! translates them when JSON is read or written.

use crate::UnknownName;
use crate::enum_names::names;

/// How far the change of one unit is. `Display` and serde use the words of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// The deployment contains the unit, but does not change it.
    Unchanged,
    /// The unit has not had its turn. If the operation has ended, it never will.
    Waiting,
    /// The change has begun, and has no outcome yet.
    InProgress,
    /// No machine can run the unit. It starts as soon as a machine can.
    Pending,
    /// The change has succeeded.
    Done,
    /// The unit is getting its previous version back, and is not healthy yet.
    RollingBack,
    /// The unit has its previous version again. If the unit was new, it has been removed.
    RolledBack,
    /// Another client has stopped, replaced or destroyed the unit in the meantime. A reload also
    /// gives this value to a unit that is down.
    Superseded,
    /// The unit has failed, and was not rolled back.
    Failed,
    /// The API has refused the unit, or the scheduler has refused the move.
    Refused,
    /// The step had no effect but does not count as a failure, for example because the machine does
    /// not meet a condition of the unit.
    Skipped,
    /// The unit stays as it was, because the deployment failed or ended before the unit's turn.
    NotReached,
    /// The deployment is removing the unit.
    Removing,
    /// The deployment has removed the unit.
    Removed,
}

names! { Progress:
    Unchanged "unchanged",
    Waiting "waiting",
    InProgress "in-progress",
    Pending "pending",
    Done "done",
    RollingBack "rolling-back",
    RolledBack "rolled-back",
    Superseded "superseded",
    Failed "failed",
    Refused "refused",
    Skipped "skipped",
    NotReached "not-reached",
    Removing "removing",
    Removed "removed",
}

impl Progress {
    /// Whether the change has no outcome yet.
    pub fn is_open(self) -> bool {
        matches!(
            self,
            Self::Waiting | Self::InProgress | Self::RollingBack | Self::Removing
        )
    }

    /// Whether an operation gives up its remaining steps after this outcome.
    pub fn is_failure(self) -> bool {
        matches!(
            self,
            Self::Refused | Self::Pending | Self::Failed | Self::Superseded
        )
    }

    /// Whether a rollout has given the unit a version, and is waiting for it to become healthy.
    pub fn is_on_trial(self) -> bool {
        matches!(self, Self::InProgress | Self::Pending | Self::RollingBack)
    }

    /// Reduces the value to one that a step of an operation may have. The stored form of an operation
    /// lacks the finer distinctions of rollouts and deployments.
    #[must_use]
    pub fn of_step(self) -> Self {
        match self {
            Self::NotReached => Self::Waiting,
            Self::RollingBack | Self::Removing => Self::InProgress,
            Self::Unchanged | Self::Removed => Self::Done,
            other => other,
        }
    }
}

/// The values of [`Progress`] that one kind of JSON object uses, each with its name there.
#[derive(Debug)]
pub struct Spelling(&'static [(Progress, &'static str)]);

impl Spelling {
    /// The `state` of a unit in a rollout, in the record and in the API.
    pub const ROLLOUT: Spelling = Spelling(&[
        (Progress::Waiting, "waiting"),
        (Progress::InProgress, "updating"),
        (Progress::Pending, "pending"),
        (Progress::Done, "updated"),
        (Progress::RollingBack, "restoring"),
        (Progress::RolledBack, "restored"),
        (Progress::Superseded, "skipped"),
    ]);

    /// The `progress` of a unit in a deployment, in the API.
    pub const DEPLOYMENT: Spelling = Spelling(&[
        (Progress::Unchanged, "unchanged"),
        (Progress::Waiting, "waiting"),
        (Progress::InProgress, "in-progress"),
        (Progress::Done, "done"),
        (Progress::Failed, "failed"),
        (Progress::RollingBack, "withdrawing"),
        (Progress::RolledBack, "withdrawn"),
        (Progress::NotReached, "skipped"),
        (Progress::Removing, "removing"),
        (Progress::Removed, "removed"),
    ]);

    /// Returns the name of `progress`, which must be one of the values of this spelling.
    pub fn name(&self, progress: Progress) -> &'static str {
        let entry = self.0.iter().find(|(value, _)| *value == progress);
        debug_assert!(entry.is_some(), "{progress} is not in {self:?}");
        entry.map_or(progress.as_str(), |(_, name)| name)
    }

    /// Returns the value that has the name `text`.
    ///
    /// # Errors
    /// This spelling has no such name.
    pub fn parse(&self, text: &str) -> Result<Progress, UnknownName> {
        let entry = self.0.iter().find(|(_, name)| *name == text);
        entry
            .map(|(value, _)| *value)
            .ok_or_else(|| UnknownName(text.to_owned()))
    }
}

/// Reads and writes a field of a rollout's record, with `#[serde(with)]`.
pub(crate) mod in_rollout {
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serializer};

    use super::{Progress, Spelling};

    pub(crate) fn serialize<S: Serializer>(progress: &Progress, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(Spelling::ROLLOUT.name(*progress))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Progress, D::Error> {
        let name = String::deserialize(from)?;
        Spelling::ROLLOUT.parse(&name).map_err(D::Error::custom)
    }
}
