//! The lifecycle of a unit on one machine: its phases, the transitions between them, and the steps
//! that bring the unit in line with the schedule.
//!
//! ```text
//!              FileWritten          StartQueued             StartEnded
//!   (no file) ────────────▶ Loaded ────────────▶ Starting ────────────▶ Launched
//!                              ▲                     │                     │
//!                              │ Stopped             │    StopRequested    │
//!                              └────── Stopping ◀────┴─────────────────────┘
//! ```
//!
//! This module is pure: it has no I/O and no clock.

use fleet::{Assignment, DesiredState};
use unitfile::Hash;

/// How far fleetd has taken a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    /// fleetd has not started the unit since the machine booted or its file was written. A socket
    /// or timer may have.
    #[default]
    Loaded,
    /// systemd has accepted a start job, and its outcome is unknown.
    Starting,
    /// The start job has ended: the unit runs, has finished, or has failed.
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
pub enum Transition {
    /// A new unit file was written.
    FileWritten,
    /// systemd accepted a start job.
    StartQueued,
    /// The start job ended, with whatever result.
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
    /// The unit has failed, and the pause before its next start is over (`RescheduleAfter=`).
    RestartDue,
}

impl Phase {
    /// Returns the phase after a transition.
    #[must_use]
    pub fn after(self, transition: Transition) -> Phase {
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
}

/// A unit on this machine, as [`steps`] needs it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LocalUnit {
    /// The unit file that fleetd has written; none if there is none.
    pub file: Option<Hash>,
    /// How far fleetd has taken the unit.
    pub phase: Phase,
    /// Whether the unit is active, starting or stopping, according to systemd.
    pub active: bool,
    /// Whether a socket or path unit starts the unit again as soon as it is down. A stop before its
    /// file is replaced would only start the old version again, so systemd restarts it afterwards.
    pub triggered: bool,
    /// Whether fleetd may change the unit now.
    pub readiness: Readiness,
}

/// Whether fleetd may change a unit now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Readiness {
    /// Nothing prevents the next step.
    #[default]
    Ready,
    /// A step is in progress, or the pause after a failed one is not over.
    Busy,
    /// A step for this assignment failed for good. It is not repeated until the assignment changes.
    Failed(Assignment),
}

/// What the schedule says about a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheduled<'a> {
    /// The unit is assigned to this machine.
    Assigned(&'a Assignment),
    /// The unit must be removed from this machine.
    Removed,
    /// The unit must be removed, but runs on until another machine has started it
    /// (`MoveOrder=start-first`).
    HandedOver,
    /// The schedule does not mention the unit. The records may have lost it, so it keeps running.
    Unknown,
}

/// A change to a unit. The steps of one unit are carried out in order, those of different units
/// concurrently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Stop the unit and wait until it is down.
    Stop,
    /// Remove the `[Install]` links and the unit file.
    RemoveFile,
    /// Write the unit file and create its `[Install]` links. A triggered unit that is up is
    /// restarted.
    WriteFile(Hash),
    /// Start the unit.
    Start,
}

/// Returns the steps that bring a unit in line with the schedule.
///
/// After a machine has joined the cluster, its schedule may be outdated until the leader has
/// `confirmed` it. Until then a unit may be started, but nothing is stopped, removed or replaced.
pub fn steps(scheduled: Scheduled<'_>, unit: &LocalUnit, confirmed: bool) -> Vec<Step> {
    let steps = match scheduled {
        _ if unit.readiness == Readiness::Busy => Vec::new(),
        Scheduled::Assigned(assignment) => steps_to_assignment(assignment, unit),
        Scheduled::Removed => steps_to_removal(unit),
        // a stop that was requested before the records lost the unit is completed
        Scheduled::Unknown if matches!(unit.phase, Phase::Stopping { .. }) => {
            steps_to_removal(unit)
        }
        Scheduled::HandedOver | Scheduled::Unknown => Vec::new(),
    };
    let is_safe = |step: &Step| match step {
        Step::Stop | Step::RemoveFile => false,
        Step::WriteFile(_) => unit.file.is_none(),
        Step::Start => true,
    };
    if confirmed || steps.iter().all(is_safe) {
        steps
    } else {
        Vec::new()
    }
}

fn steps_to_assignment(assignment: &Assignment, unit: &LocalUnit) -> Vec<Step> {
    let launch = assignment.desired == DesiredState::Launched;
    let write = Step::WriteFile(assignment.hash);
    match unit.file {
        _ if unit.readiness == Readiness::Failed(assignment.clone()) => vec![],
        None if launch => vec![write, Step::Start],
        None => vec![write],
        Some(file) if file != assignment.hash => {
            let stop = (unit.active && !unit.triggered).then_some(Step::Stop);
            let start = launch.then_some(Step::Start);
            stop.into_iter().chain([write]).chain(start).collect()
        }
        Some(_) if launch && !unit.phase.is_launched() => vec![Step::Start],
        // a unit that a socket or timer has started is left alone
        Some(_) if !launch && unit.phase.is_launched() => vec![Step::Stop],
        Some(_) => vec![],
    }
}

fn steps_to_removal(unit: &LocalUnit) -> Vec<Step> {
    match unit.file {
        Some(_) if unit.active => vec![Step::Stop, Step::RemoveFile],
        Some(_) => vec![Step::RemoveFile],
        None => vec![],
    }
}
