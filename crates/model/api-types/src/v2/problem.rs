//! The problems of a cluster. Commands, pages, metrics and alarms each show a part of one list.

use serde::{Deserialize, Serialize};

/// The answer to `GET /fleet/v2/problems`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Problems {
    /// The problems. Those with the severity `fault` come first.
    pub problems: Vec<Problem>,
}

/// Something that is wrong or at risk, or that the cluster has not been able to check.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    /// Whether an operator must act.
    pub severity: Severity,
    /// What it is about.
    pub kind: ProblemKind,
    /// Identifies the problem across responses. It stays the same while the problem lasts, even if
    /// ages or sizes in `message` change.
    pub key: String,
    /// The problem and its remedy, for people.
    pub message: String,
    /// The units that it affects; none for a problem of a machine or of the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<String>,
}

/// Whether an operator must act.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A check has failed. Only faults raise alarms.
    Fault,
    /// The cluster works, but a unit fails its health check, or a port may be open by accident.
    Risk,
    /// Nothing is broken, but the options of a unit or the size of the cluster prevent a failover.
    Limit,
    /// The result of a check is expected soon.
    Pending,
    /// The cluster cannot check this.
    #[serde(other)]
    Unknown,
}

/// What a problem is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ProblemKind {
    /// The store, or the leader that schedules.
    Store,
    /// A service of Flotilla on a machine.
    Helper,
    /// A program, file or user that a unit needs on its present machine.
    Need,
    /// A running unit that does not answer.
    Endpoint,
    /// What would become of a unit if its machine failed.
    Failover,
    /// The replicas and backups of volumes, and the copies of files.
    Data,
    /// The front and its certificates.
    Front,
    /// Anything else, such as the disks, clocks and links of the members.
    #[serde(other)]
    Cluster,
}

impl ProblemKind {
    /// All kinds, with their names in the API.
    pub const ALL: [(ProblemKind, &str); 8] = [
        (Self::Store, "store"),
        (Self::Helper, "helper"),
        (Self::Need, "need"),
        (Self::Endpoint, "endpoint"),
        (Self::Failover, "failover"),
        (Self::Data, "data"),
        (Self::Front, "front"),
        (Self::Cluster, "cluster"),
    ];

    /// Creates a problem from a message of the form "what: cause; remedy". Its key is the first part,
    /// without the ages and sizes that change while it lasts.
    pub fn with(self, severity: Severity, message: String) -> Problem {
        let words = message.split(": ").next().unwrap_or_default().split(' ');
        // `5min` is a figure, but a machine ID such as `1f8dd964` has 8 characters and stays
        let is_figure = |word: &str| {
            word.trim_start_matches('(')
                .starts_with(|c: char| c.is_ascii_digit())
                && word.len() < 8
        };
        let prefix = (self == ProblemKind::Failover).then_some(Problem::FAILOVER_KEY);
        let key = Vec::from_iter(
            prefix
                .into_iter()
                .chain(words.filter(|word| !is_figure(word))),
        )
        .join(" ");
        Problem {
            severity,
            kind: self,
            key,
            message,
            units: Vec::new(),
        }
    }

    /// Creates a [fault](Severity::Fault).
    pub fn fault(self, message: String) -> Problem {
        self.with(Severity::Fault, message)
    }
}

impl Problem {
    /// How the keys of [`ProblemKind::Failover`] begin.
    pub const FAILOVER_KEY: &str = "failover:";

    /// The problem of a machine whose condition `store` is false.
    pub fn of_store(machine: &str, reason: &str) -> Problem {
        ProblemKind::Store.fault(format!(
            "The store does not work for machine {machine:.8}: {reason}."
        ))
    }

    /// Names the units that the problem affects.
    #[must_use]
    pub fn affecting(mut self, units: impl IntoIterator<Item: ToString>) -> Self {
        self.units = units.into_iter().map(|unit| unit.to_string()).collect();
        self
    }

    /// Whether an operator must act.
    pub fn is_fault(&self) -> bool {
        self.severity == Severity::Fault
    }
}

/// What the machines check again before the cluster answers: the parameter `check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recheck {
    /// The programs, files and users of units.
    Needs,
    /// Their ports as well. A blocked port takes seconds.
    All,
}

impl Recheck {
    /// The value of the parameter.
    pub fn as_str(self) -> &'static str {
        match self {
            Recheck::Needs => "needs",
            Recheck::All => "all",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ProblemKind;

    #[test]
    fn a_problem_stays_the_same_while_it_ages() {
        let disk = |machine, age| {
            ProblemKind::Cluster
                .fault(format!(
                    "The disk of {machine} has not finished a write for {age}."
                ))
                .key
        };
        assert_eq!(disk("n1", "9s"), disk("n1", "1min 9s"));
        assert_ne!(disk("n1", "9s"), disk("n2", "9s"));
        assert_ne!(disk("1f8dd964", "9s"), disk("2abd0c11", "9s"));
    }
}
