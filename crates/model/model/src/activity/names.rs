//! The names of activities and endings in records, in the API and in launch marks.

use std::fmt;
use std::str::FromStr;

use unitfile::UnitName;

use super::{Activity, Ending};

/// A text that is not the name of an activity or of an ending.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown unit activity {0:?}")]
pub struct ActivityError(String);

impl ActivityError {
    fn new(text: &str) -> Self {
        ActivityError(text.to_owned())
    }
}

impl Activity {
    /// All activities, in the order in which a unit usually goes through them.
    pub const ALL: [Activity; 14] = [
        Activity::Loaded,
        Activity::Waiting,
        Activity::Starting,
        Activity::Running,
        Activity::Paused,
        Activity::Unhealthy,
        Activity::Restarting,
        Activity::Stopping,
        Activity::Finished,
        Activity::Exited,
        Activity::Skipped,
        Activity::Stopped,
        Activity::DependencyStopped,
        Activity::Failed,
    ];

    /// The name in the API and on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Activity::Loaded => "loaded",
            Activity::Waiting => "waiting",
            Activity::Starting => "starting",
            Activity::Running => "running",
            Activity::Paused => "paused",
            Activity::Unhealthy => "unhealthy",
            Activity::Restarting => "restarting",
            Activity::Stopping => "stopping",
            Activity::Finished => "finished",
            Activity::Exited => "exited",
            Activity::Skipped => "skipped",
            Activity::Stopped => "stopped",
            Activity::DependencyStopped => "dependency-stopped",
            Activity::Failed => "failed",
        }
    }
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Activity {
    type Err = ActivityError;

    fn from_str(text: &str) -> Result<Self, ActivityError> {
        let mut all = Activity::ALL.into_iter();
        all.find(|activity| activity.as_str() == text)
            .ok_or_else(|| ActivityError::new(text))
    }
}

/// The form in records: a name, and the condition or unit after a space.
impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ending::Finished => f.write_str("finished"),
            Ending::Exited => f.write_str("exited"),
            Ending::Skipped(condition) => write!(f, "skipped {condition}"),
            Ending::AssertionFailed(condition) => write!(f, "assertion-failed {condition}"),
            Ending::Stopped => f.write_str("stopped"),
            Ending::DependencyStopped(unit) => write!(f, "dependency-stopped {unit}"),
        }
    }
}

impl FromStr for Ending {
    type Err = ActivityError;

    fn from_str(text: &str) -> Result<Self, ActivityError> {
        let (name, detail) = text.split_once(' ').unwrap_or((text, ""));
        match name {
            "finished" => Ok(Ending::Finished),
            "exited" => Ok(Ending::Exited),
            "skipped" => Ok(Ending::Skipped(detail.to_owned())),
            "assertion-failed" => Ok(Ending::AssertionFailed(detail.to_owned())),
            "stopped" => Ok(Ending::Stopped),
            "dependency-stopped" => match UnitName::parse(detail) {
                Ok(unit) => Ok(Ending::DependencyStopped(unit)),
                Err(_) => Err(ActivityError::new(text)),
            },
            _ => Err(ActivityError::new(text)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn names_can_be_parsed() {
        for activity in Activity::ALL {
            assert_eq!(activity.as_str().parse(), Ok(activity));
        }
        let unit = UnitName::parse(r"srv-a\x2db.mount").unwrap();
        for ending in [
            Ending::Finished,
            Ending::Exited,
            Ending::Skipped("ConditionPathExists=/a b".to_owned()),
            Ending::AssertionFailed("AssertPathExists=/a".to_owned()),
            Ending::Stopped,
            Ending::DependencyStopped(unit),
        ] {
            assert_eq!(ending.to_string().parse(), Ok(ending));
        }
        assert!("dependency-stopped".parse::<Ending>().is_err());
        assert!("vanished".parse::<Ending>().is_err());
    }
}
