//! Notices the first crash of a unit after its start, even if systemd restarts it at once.
//!
//! Rollouts depend on it: a new version that keeps crashing is up most of the time.

use std::time::SystemTime;

use fleet::rollout::MAX_SETTLE_TIME;
use tokio::time::Instant;

/// The first crash of a unit since fleetd started it, or since fleetd itself was started.
#[derive(Debug, Default)]
pub(crate) struct CrashMonitor {
    /// None if fleetd has not started the unit.
    started_at: Option<(Instant, SystemTime)>,
    crash: Option<Crash>,
    /// Whether the crash was the failure of the start itself.
    has_start_failed: bool,
}

#[derive(Debug)]
enum Crash {
    /// The journal is being searched for the reason.
    Unexplained,
    Explained(String),
}

impl CrashMonitor {
    /// The unit was found on the machine. The journal knows when it was started.
    pub(crate) fn adopt() -> Self {
        CrashMonitor {
            started_at: Some((Instant::now(), SystemTime::UNIX_EPOCH)),
            ..CrashMonitor::default()
        }
    }

    /// The unit is about to start.
    pub(crate) fn start() -> Self {
        CrashMonitor {
            started_at: Some((Instant::now(), SystemTime::now())),
            ..CrashMonitor::default()
        }
    }

    /// Whether a crash would be the first one since the start.
    pub(crate) fn is_active(&self) -> bool {
        self.crash.is_none() && self.started_at.is_some()
    }

    /// Whether the unit was started lately, so that restarts by systemd matter as well.
    pub(crate) fn observes_restarts(&self) -> bool {
        let started = self.started_at;
        started.is_some_and(|(at, _)| at.elapsed() < MAX_SETTLE_TIME)
    }

    /// The unit has crashed. Returns the time of its start, from which the journal explains why.
    pub(crate) fn crashed(&mut self) -> SystemTime {
        self.crash = Some(Crash::Unexplained);
        self.started_at.map_or(SystemTime::UNIX_EPOCH, |(_, at)| at)
    }

    /// The start of the unit has failed, for this reason.
    pub(crate) fn start_failed(&mut self, reason: String) {
        self.crash = Some(Crash::Explained(reason));
        self.has_start_failed = true;
    }

    /// Whether the first crash was the failure of the start itself.
    pub(crate) fn has_start_failed(&self) -> bool {
        self.has_start_failed
    }

    /// Whether the journal is being searched for the reason of a crash.
    pub(crate) fn is_unexplained(&self) -> bool {
        matches!(self.crash, Some(Crash::Unexplained))
    }

    /// The reason of the crash is known. Ignored if the unit was started again meanwhile.
    pub(crate) fn explain(&mut self, reason: String) {
        if let Some(crash @ Crash::Unexplained) = &mut self.crash {
            *crash = Crash::Explained(reason);
        }
    }

    /// The reason of the first crash; empty if there was none or it is not explained yet.
    pub(crate) fn reason(&self) -> &str {
        match &self.crash {
            Some(Crash::Explained(reason)) => reason,
            Some(Crash::Unexplained) | None => "",
        }
    }
}
