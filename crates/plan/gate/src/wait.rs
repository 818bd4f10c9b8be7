//! What a stop waits for, and for how long.

use std::fmt;
use std::time::Duration;

use unitfile::UnitName;

/// Time for a few restarts by systemd or by the health check.
const DOWN_LIMIT: Duration = Duration::from_secs(60);

/// The default of `UpdateTimeoutSec=`. A start usually has a shorter limit of its own.
const STARTING_LIMIT: Duration = Duration::from_secs(30 * 60);

/// What a stop waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// A unit is the last ready instance, and another one is being started, moved or updated.
    InstanceStarting {
        /// The last ready instance.
        last: UnitName,
        /// The other one. A global unit has the same name on all machines.
        other: UnitName,
    },
    /// A unit is the last ready instance, and another one is down but may recover.
    InstanceDown {
        /// The last ready instance.
        last: UnitName,
        /// The other one.
        other: UnitName,
    },
    /// A job runs on the machine.
    JobRunning {
        /// The job.
        job: UnitName,
        /// Its `WaitForJobSec=`.
        limit: Duration,
    },
}

impl Wait {
    /// The unit that may not stop yet.
    pub fn unit(&self) -> &UnitName {
        match self {
            Wait::InstanceStarting { last, .. } | Wait::InstanceDown { last, .. } => last,
            Wait::JobRunning { job, .. } => job,
        }
    }

    /// How long the wait may last.
    pub fn limit(&self) -> Duration {
        match self {
            Wait::InstanceStarting { .. } => STARTING_LIMIT,
            Wait::InstanceDown { .. } => DOWN_LIMIT,
            Wait::JobRunning { limit, .. } => *limit,
        }
    }

    /// Whether nothing is under way that ends the wait.
    pub fn is_stalled(&self) -> bool {
        matches!(self, Wait::InstanceDown { .. })
    }

    /// The name in the API.
    pub fn kind(&self) -> &'static str {
        match self {
            Wait::InstanceStarting { .. } => "instance-starting",
            Wait::InstanceDown { .. } => "instance-down",
            Wait::JobRunning { .. } => "job-running",
        }
    }
}

/// The words that follow "waiting for".
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (last, other, verb) = match self {
            Wait::InstanceStarting { last, other } => (last, other, "be ready"),
            Wait::InstanceDown { last, other } => (last, other, "recover"),
            Wait::JobRunning { job, .. } => {
                return write!(f, "the job {job} to end (WaitForJobSec=)");
            }
        };
        if last == other {
            write!(f, "{other} to {verb} on another machine")
        } else {
            write!(
                f,
                "{other} to {verb}, because {last} is the last ready instance"
            )
        }
    }
}
