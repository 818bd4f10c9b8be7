//! Conditions: the results of the checks that machines make, such as whether a program exists.
//!
//! The leader lists the [`Checks`] that depend on units, so that no other machine has to watch all
//! units. A machine publishes each result on its lease, and writes it again only when it changes.
//! The conditions of a lost machine are therefore unknown.

mod needs;
mod site;
mod subject;

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::encoding::is_default;
use crate::volume::{VolumeName, VolumeRecords};
use crate::{Ending, MachineId, UnitState};

pub use needs::{ENGINES, Need, needs};
pub use site::{SiteCheck, SiteRequest};
pub use subject::Subject;

/// The service that runs Caddy. Each machine of the front has a condition for it.
pub const FRONT_SERVICE: &str = "fleet:front.service";

/// The longest reason, in characters. It may quote the output of a program.
const MAX_REASON: usize = 500;

/// The record `condition/<machine>/<subject>`: the result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Condition {
    /// Whether the subject is as it should be.
    pub status: ConditionStatus,
    /// What the machine has found, in one line; empty if the status is true.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: String,
    /// The failure, if something depends on its kind. Records stored before 1.6.0 lack it.
    #[serde(skip_serializing_if = "is_default")]
    pub cause: Cause,
    /// Since when the condition has its status, in seconds since the Unix epoch.
    pub since: u64,
    /// When the status last ceased to be true; 0 if it has not been true since fleetd started.
    #[serde(rename = "trueUntil", skip_serializing_if = "is_default")]
    pub true_until: u64,
}

/// Whether a condition holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ConditionStatus {
    /// The check has passed.
    True,
    /// The check has failed.
    False,
    /// The machine could not find out.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The failures of a check on which decisions depend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// An endpoint refuses connections. Its program may still be starting.
    Refused,
    /// The port of a site takes connections, although no program serves them.
    Unanswered,
    /// The port of a path is not free.
    PortTaken,
    /// Any other failure, or none.
    #[default]
    #[serde(other)]
    Other,
}

/// The reason text of each cause. Records stored before 1.6.0 have only these texts, so they
/// must not change.
const REASONS: [(Cause, &str); 3] = [
    (Cause::Refused, "connection refused"),
    (
        Cause::Unanswered,
        "its port is open, but requests get no response",
    ),
    (Cause::PortTaken, "another program listens on it"),
];

impl Condition {
    /// The result of a check that has failed in a known way.
    pub fn caused_by(cause: Cause) -> Self {
        let known = REASONS.iter().find(|(known, _)| *known == cause);
        Condition {
            cause,
            ..Condition::failed(known.map_or("", |(_, reason)| reason))
        }
    }

    /// Why the check has failed, whichever release has made it.
    pub fn cause(&self) -> Cause {
        let by_reason = REASONS.iter().find(|(_, reason)| *reason == self.reason);
        match (self.cause, by_reason) {
            (Cause::Other, Some((cause, _))) => *cause,
            (cause, _) => cause,
        }
    }

    /// The result of a check that has passed.
    pub fn passed() -> Self {
        Condition::new(ConditionStatus::True, "")
    }

    /// The result of a check that has failed.
    pub fn failed(reason: impl AsRef<str>) -> Self {
        Condition::new(ConditionStatus::False, reason.as_ref())
    }

    /// The result of a check that could not be made.
    pub fn unknown(reason: impl AsRef<str>) -> Self {
        Condition::new(ConditionStatus::Unknown, reason.as_ref())
    }

    fn new(status: ConditionStatus, reason: &str) -> Self {
        let reason = format!("{:.MAX_REASON$}", reason.trim()).replace(char::is_control, " ");
        Condition {
            status,
            reason,
            ..Condition::default()
        }
    }

    /// Whether the check has passed.
    pub fn is_true(&self) -> bool {
        self.status == ConditionStatus::True
    }

    /// Whether the check has failed.
    pub fn is_false(&self) -> bool {
        self.status == ConditionStatus::False
    }
}

/// The conditions of one machine.
pub type Conditions = crate::SharedMap<Subject, Condition>;

/// The record `checks/<machine>`: what a machine is to check. `checks/@all` is for every machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Checks {
    /// The subjects.
    pub subjects: BTreeSet<Subject>,
}

/// The machines for which a list of [`Checks`] is meant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Checker {
    /// Every machine.
    All,
    /// One machine.
    Machine(MachineId),
}

impl VolumeRecords {
    /// Whether a subject is a path within a managed volume.
    pub fn contain(&self, subject: &Subject) -> bool {
        let (Subject::Program(path) | Subject::File(path) | Subject::Writable(path)) = subject
        else {
            return false;
        };
        let directories = Path::new(path).ancestors().filter_map(Path::to_str);
        directories
            .filter_map(VolumeName::path)
            .any(|name| self.managed(&name).is_some())
    }
}

impl UnitState {
    /// When the unit has last shown that it can start on its machine; none if it does not work.
    pub fn worked_at(&self) -> Option<u64> {
        (self.is_ready() || self.ending == Some(Ending::Finished)).then_some(self.since)
    }
}
