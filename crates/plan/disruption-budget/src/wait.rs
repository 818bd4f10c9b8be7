//! What a stop waits for, and for how long.

use std::fmt;
use std::time::Duration;

use unitfile::UnitName;

/// Time for a few restarts by systemd or by the health check.
pub(crate) const DOWN_LIMIT: Duration = Duration::from_secs(60);

/// The default of `UpdateTimeoutSec=`. A start usually has a shorter limit of its own.
pub(crate) const STARTING_LIMIT: Duration = Duration::from_secs(30 * 60);

/// What a stop waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// A unit is the last ready instance, and another one is being started, moved or updated.
    InstanceStarting {
        /// The last ready instance.
        last: UnitName,
        /// The other one. A global unit has the same name on all machines.
        other: UnitName,
        /// How long the wait may last.
        limit: Duration,
    },
    /// A unit is the last ready instance, and another one is down but may recover.
    InstanceDown {
        /// The last ready instance.
        last: UnitName,
        /// The other one.
        other: UnitName,
    },
    /// The stop of a unit would leave fewer ready instances than its `MinReady=`.
    TooFewReady {
        /// The unit.
        unit: UnitName,
        /// Its `MinReady=`.
        min: usize,
        /// How many other instances are ready.
        ready: usize,
        /// How many are being started, moved or updated.
        starting: usize,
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
            Wait::TooFewReady { unit, .. } => unit,
            Wait::JobRunning { job, .. } => job,
        }
    }

    /// How long the wait may last.
    pub fn limit(&self) -> Duration {
        match self {
            Wait::InstanceStarting { limit, .. } | Wait::JobRunning { limit, .. } => *limit,
            _ if self.is_stalled() => DOWN_LIMIT,
            _ => STARTING_LIMIT,
        }
    }

    /// Whether nothing is under way that ends the wait.
    pub fn is_stalled(&self) -> bool {
        match self {
            Wait::InstanceDown { .. } => true,
            Wait::TooFewReady {
                min,
                ready,
                starting,
                ..
            } => ready + starting < *min,
            Wait::InstanceStarting { .. } | Wait::JobRunning { .. } => false,
        }
    }

    /// The name in the API.
    pub fn kind(&self) -> &'static str {
        match self {
            Wait::InstanceStarting { .. } => "instance-starting",
            Wait::InstanceDown { .. } => "instance-down",
            Wait::TooFewReady { .. } => "too-few-ready",
            Wait::JobRunning { .. } => "job-running",
        }
    }
}

/// The words that follow "waiting for".
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (last, other, verb) = match self {
            Wait::InstanceStarting { last, other, .. } => (last, other, "be ready"),
            Wait::InstanceDown { last, other } => (last, other, "recover"),
            Wait::TooFewReady {
                unit, min, ready, ..
            } => {
                return write!(
                    f,
                    "more ready instances, because the stop of {unit} would leave {ready} (MinReady={min})"
                );
            }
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
