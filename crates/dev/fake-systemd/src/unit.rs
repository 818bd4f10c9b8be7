//! One unit in the memory of the fake systemd.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use model::ActiveState;
use tokio::time::Instant;
use unitfile::{UnitName, UnitType};

use crate::disk::Loaded;
use crate::subscription::Subscription;

/// One run of a unit, from its start to its stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Invocation {
    /// Identifies the run, like `InvocationID` in systemd.
    pub id: u64,
    /// When the unit was started; none if it never was.
    pub started_at: Option<Instant>,
}

/// A run that is over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndedInvocation {
    /// The unit.
    pub unit: UnitName,
    /// The run.
    pub invocation: Invocation,
    /// When it ended.
    pub ended_at: Instant,
    /// Its position among the ends of runs on all machines. `ended_at` cannot order them: in
    /// simulated time, a cause and its effect may happen at the same instant.
    pub rank: u64,
}

/// `SubState`
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum State {
    #[default]
    Dead,
    Failed,
    StartPre,
    Start,
    /// A service has its process, or a trigger has started its unit.
    Running,
    Exited,
    Stop,
    StopSigterm,
    AutoRestart,
    /// A socket listens, or a timer or path unit waits.
    Waiting,
    Elapsed,
    /// A unit of another type is active.
    Active,
}

impl State {
    /// Returns `ActiveState` and `SubState`. All commands of a start count as `start`.
    pub(crate) fn names(self, unit_type: UnitType) -> (&'static str, &'static str) {
        match self {
            State::Dead => ("inactive", "dead"),
            State::Failed => ("failed", "failed"),
            State::StartPre | State::Start => ("activating", "start"),
            State::AutoRestart => ("activating", "auto-restart"),
            State::Running => ("active", "running"),
            State::Exited => ("active", "exited"),
            State::Waiting if unit_type == UnitType::Socket => ("active", "listening"),
            State::Waiting => ("active", "waiting"),
            State::Elapsed => ("active", "elapsed"),
            State::Active => ("active", "active"),
            State::Stop => ("deactivating", "stop"),
            State::StopSigterm => ("deactivating", "stop-sigterm"),
        }
    }

    pub(crate) fn active_state(self) -> ActiveState {
        let (active, sub) = self.names(UnitType::Service);
        ActiveState::parse(active, sub)
    }

    pub(crate) fn is_down(self) -> bool {
        matches!(self, State::Dead | State::Failed)
    }

    pub(crate) fn is_activating(self) -> bool {
        matches!(self, State::StartPre | State::Start | State::AutoRestart)
    }

    pub(crate) fn is_deactivating(self) -> bool {
        matches!(self, State::Stop | State::StopSigterm)
    }

    pub(crate) fn is_active(self) -> bool {
        self.is_active_or_activating() && !self.is_activating()
    }

    pub(crate) fn is_active_or_activating(self) -> bool {
        !self.is_down() && !self.is_deactivating()
    }
}

/// Why a run has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    ExitStatus(u8),
    Signal(u8),
    /// A command could not be started, or a trigger could not start its unit.
    Resources,
    /// The process has ended without having reported that it is ready.
    Protocol,
    /// The unit was started too often.
    StartLimit,
}

/// A unit that is in memory.
#[derive(Debug, Default)]
pub(crate) struct Unit {
    pub(crate) loaded: Loaded,
    pub(crate) state: State,
    /// Whether a client keeps the unit in memory (`RefUnit`).
    pub(crate) is_referenced: bool,
    /// The current run, and the unit file that it was started with.
    pub(crate) invocation: Option<(Invocation, Arc<str>)>,
    /// The process or timer that the unit waits for.
    pub(crate) subscription: Option<Subscription>,
    /// What the latest start has led to; none if there was none.
    pub(crate) attempt: Option<Attempt>,
    /// `Result`; none for `success`.
    pub(crate) failure: Option<Failure>,
    /// When the unit got its active state.
    pub(crate) since: Option<Instant>,
    /// When the unit last began to stop, and when it last went down.
    pub(crate) stopped_at: Option<Instant>,
    pub(crate) down_at: Option<Instant>,
    pub(crate) starts: RateLimit,
    /// `NRestarts`
    pub(crate) restarts: u32,
    /// Whether the next start continues the count of restarts.
    pub(crate) is_restarting: bool,
    /// Whether a stop job ends the current run, so that `Restart=` does not apply.
    pub(crate) is_stopped: bool,
    /// Whether the main process of a service exists.
    pub(crate) has_main_process: bool,
    /// How often a trigger has started its unit lately, and when it did so last.
    pub(crate) triggers: RateLimit,
    pub(crate) triggered_at: Option<Instant>,
    /// Whether a connection to a socket waits to be accepted.
    pub(crate) has_connection: bool,
}

/// A start of a unit.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) started: SystemTime,
    pub(crate) ended: Option<SystemTime>,
    pub(crate) unmet_condition: Option<String>,
    /// Whether the main process has ended by itself.
    pub(crate) has_exited: bool,
}

/// Counts events in an interval that begins with the first one.
#[derive(Debug, Default)]
pub(crate) struct RateLimit(Option<(Instant, u32)>);

impl RateLimit {
    /// Counts an event. Returns whether it is among the first `burst` of its interval.
    pub(crate) fn allows(&mut self, burst: u32, interval: Duration) -> bool {
        let current = self.0.filter(|(since, _)| since.elapsed() < interval);
        let (since, count) = current.unwrap_or((Instant::now(), 0));
        self.0 = Some((since, count + 1));
        count < burst
    }
}

/// Something that happens to a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    ProcessEnded(Option<Failure>),
    /// `READY=1`
    Ready,
    /// `RestartSec=` is over.
    RestartDue,
    /// A connection, a time or a file is there.
    Triggered,
}
