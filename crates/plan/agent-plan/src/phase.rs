//! How far fleetd has taken a unit on one machine.
//!
//! Each arrow leads from one phase to the next, and names the event that causes the change:
//!
//! ```text
//!              FileWritten          StartQueued             StartEnded
//!   (no file) ────────────▶ Loaded ────────────▶ Starting ────────────▶ Launched
//!                              ▲                     │                     │
//!                              │ Stopped             │    StopRequested    │
//!                              └────── Stopping ◀────┴─────────────────────┘
//! ```

/// How far fleetd has taken a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    /// fleetd has not started the unit since the machine booted or its file was written. A socket
    /// or timer may have.
    #[default]
    Loaded,
    /// systemd has accepted a start, and its outcome is unknown.
    Starting,
    /// The start has ended: the unit runs, has finished, or has failed.
    Launched,
    /// fleetd has asked systemd to stop the unit, and does not know yet that it is down.
    Stopping {
        /// Whether fleetd had started it.
        launched: bool,
        /// Whether systemd has reported since that the unit is active: the stop may have failed.
        still_active: bool,
    },
}

/// An observation or action that can change the phase of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition {
    /// A new unit file was written.
    FileWritten,
    /// systemd accepted a start.
    StartQueued,
    /// The start ended, with whatever result.
    StartEnded,
    /// fleetd is about to ask for a stop.
    StopRequested,
    /// The unit is down because fleetd stopped it.
    Stopped,
    /// systemd reported whether the unit is active.
    Observed {
        /// `ActiveState=active`
        active: bool,
    },
    /// The schedule wants the unit to run after all, although its stop was requested.
    StopObsolete,
    /// systemd stopped the fenced unit because the machine's lease had expired.
    LeaseExpired,
    /// The unit is down, and must be started again.
    RestartDue,
}

impl Phase {
    /// Returns the phase after a transition.
    #[must_use]
    pub(crate) fn after(self, transition: Transition) -> Phase {
        match (self, transition) {
            (_, Transition::FileWritten | Transition::Stopped) => Phase::Loaded,
            (_, Transition::LeaseExpired | Transition::RestartDue) => Phase::Loaded,
            (_, Transition::StartQueued) => Phase::Starting,
            (Phase::Starting, Transition::StartEnded) => Phase::Launched,
            (phase, Transition::StopRequested) => Phase::Stopping {
                launched: phase.is_launched(),
                still_active: false,
            },
            (Phase::Stopping { launched, .. }, Transition::Observed { active }) => {
                Phase::Stopping {
                    launched,
                    still_active: active,
                }
            }
            (
                Phase::Stopping {
                    launched: true,
                    still_active: true,
                },
                Transition::StopObsolete,
            ) => Phase::Launched,
            (
                phase,
                Transition::StartEnded | Transition::Observed { .. } | Transition::StopObsolete,
            ) => phase,
        }
    }

    /// Whether fleetd has started the unit and does not know that it was stopped since.
    pub fn is_launched(self) -> bool {
        match self {
            Phase::Loaded => false,
            Phase::Starting | Phase::Launched => true,
            Phase::Stopping { launched, .. } => launched,
        }
    }

    pub(crate) fn is_stopping(self) -> bool {
        matches!(self, Phase::Stopping { .. })
    }
}
