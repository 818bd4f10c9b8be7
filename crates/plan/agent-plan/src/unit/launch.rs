//! What has become of the latest start of a unit.
//!
//! Rollouts depend on the first crash after it, even if systemd restarts the unit at once: a new
//! version that keeps crashing is up most of the time.
//!
//! The agent therefore *watches* a unit for crashes after its start. The watch begins again after a
//! reload, or an update that needs no restart. If systemd has restarted the unit twice before a
//! reload, only the third restart counts as a crash.

use std::time::Duration;

use model::Ending;
use model::rollout::MAX_SETTLE_TIME;
use unitfile::UnitName;

use crate::time::Time;

/// How long after a failed start the return of a dependency may cause the next start. Another
/// dependency may still be failing.
const DEPENDENT_PAUSE: Duration = Duration::from_secs(5);

/// The latest start of a unit.
#[derive(Debug, Default)]
pub(crate) struct Launch {
    /// When the watch began; none while the unit is not watched. The Unix time is zero for a unit
    /// that the agent found when fleetd started.
    pub(crate) at: Option<Time>,
    /// Why the start failed, although systemd had accepted it. Cleared when the unit recovers.
    pub(crate) problem: Option<String>,
    /// The first crash or failed start. Unlike `problem`, it stays when the unit recovers.
    pub(crate) crash: Crash,
    /// How often systemd has restarted the unit since its start.
    pub(crate) restarts: u32,
    /// The value of `restarts` when the watch began.
    pub(crate) earlier_restarts: u32,
    pub(crate) activation: Activation,
    /// How the run ended; none while the unit is up, after a failure, and if that is not known.
    pub(crate) ending: Option<Ending>,
    /// The dependency through which a stop by fleetd is taking this unit down.
    pub(crate) stops_with: Option<UnitName>,
}

/// The first crash after a start.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Crash {
    #[default]
    None,
    /// The next plan asks for the reason.
    Noticed,
    /// The journal is being searched.
    Searching,
    Explained(String),
    /// The start itself has failed, for this reason.
    StartFailed(String),
}

/// What is known about the present run of a service that its socket or path unit starts.
///
/// fleetd gets no result of such a start, so `activation.rs` infers a crash: a service that was
/// active at 10:00:00, and is later reported as active since 10:00:05, has ended in between.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Activation {
    /// Crashes are of no interest, or fleetd has started the unit itself.
    #[default]
    Unwatched,
    /// The service is down, or is being restarted with its new version.
    Awaited,
    /// The service was active at this Unix time.
    ActiveAt(Duration),
}

impl Launch {
    pub(crate) fn at(time: Time) -> Launch {
        Launch {
            at: Some(time),
            ..Launch::default()
        }
    }

    /// When this agent started the unit, in seconds since the Unix epoch. Returns `None` for a unit
    /// that it found when fleetd started.
    pub(crate) fn own_start(&self) -> Option<u64> {
        let time = self.at?.unix;
        (!time.is_zero()).then_some(time.as_secs())
    }

    /// Whether systemd has restarted the unit soon after its start.
    pub(crate) fn was_restarted_early(&self, now: Duration) -> bool {
        self.restarts > self.earlier_restarts && self.is_recent(now)
    }

    /// Whether a crash would say something about the latest start.
    pub(crate) fn is_recent(&self, now: Duration) -> bool {
        self.at
            .is_some_and(|at| now < at.monotonic + MAX_SETTLE_TIME)
    }

    /// Returns the earliest time at which a dependency may cause another start, if this one has failed.
    pub(crate) fn next_try(&self) -> Option<Duration> {
        let started_at = self.at.filter(|_| self.problem.is_some())?;
        Some(started_at.monotonic + DEPENDENT_PAUSE)
    }

    /// Forgets all crashes so far, and notices the next one.
    pub(crate) fn watch_again(&mut self, now: Time) {
        self.forget_crash();
        (self.at, self.earlier_restarts) = (Some(now), self.restarts);
    }

    /// Forgets the crash: it says nothing about the next start.
    pub(crate) fn forget_crash(&mut self) {
        (self.at, self.problem, self.crash) = (None, None, Crash::None);
        self.activation = Activation::Unwatched;
    }
}

impl Crash {
    /// The reason; empty if there was no crash, or it is not explained yet.
    pub(crate) fn reason(&self) -> &str {
        match self {
            Crash::Explained(reason) | Crash::StartFailed(reason) => reason,
            Crash::None | Crash::Noticed | Crash::Searching => "",
        }
    }
}
