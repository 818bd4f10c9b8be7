//! Why a launched unit is not running, although it has not crashed.

use unitfile::UnitName;

/// How the latest run of a unit ended that fleetd has started, or why systemd did not start it.
/// Failures are not among them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// It ended by itself without an error, as a job does.
    Finished,
    /// It ended by itself without an error, although such a service is expected to keep running.
    Exited,
    /// This condition is not met, such as `ConditionPathExists=/srv/data`.
    Skipped(String),
    /// This assertion is not met, such as `AssertPathExists=/srv/data`.
    AssertionFailed(String),
    /// It was stopped on its machine, for example with `systemctl stop`.
    Stopped,
    /// It was stopped together with this unit, which it depends on.
    DependencyStopped(UnitName),
}

impl Ending {
    /// Returns how a start ends on a machine that does not meet a `Condition...=` or an `Assert...=`.
    pub fn unmet(condition: &str) -> Ending {
        if condition.starts_with("Assert") {
            Ending::AssertionFailed(condition.to_owned())
        } else {
            Ending::Skipped(condition.to_owned())
        }
    }

    /// Explains why the unit is not running. Empty if there is nothing to explain.
    pub fn explanation(&self) -> String {
        match self {
            Ending::Finished => String::new(),
            Ending::Exited => {
                "the service has exited; a program that forks into the background needs Type=forking, and one that is expected to exit Type=oneshot"
                    .to_owned()
            }
            Ending::Skipped(condition) | Ending::AssertionFailed(condition) => {
                format!("{condition} is not met")
            }
            Ending::Stopped => "stopped on its machine".to_owned(),
            Ending::DependencyStopped(unit) => format!("stopped together with {unit}"),
        }
    }
}
