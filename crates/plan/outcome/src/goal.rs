//! What a request wants a unit to become.

use api_types::v2::UnitStatus;
use model::DesiredState;

/// The state that a command waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// The cluster has the unit file; no machine is assigned.
    Submitted,
    /// A machine has the unit, and has not started it.
    Loaded,
    /// systemd has finished starting the unit.
    Started,
    /// The unit has run its `ExecReload=`.
    Reloaded,
    /// The unit is down; its machine still has it.
    Stopped,
    /// No machine has the unit.
    Unloaded,
}

/// The goal of a unit that is brought up to a desired state.
impl From<DesiredState> for Goal {
    fn from(state: DesiredState) -> Self {
        match state {
            DesiredState::Inactive => Goal::Submitted,
            DesiredState::Loaded => Goal::Loaded,
            DesiredState::Launched => Goal::Started,
        }
    }
}

impl Goal {
    /// The desired state that leads to this goal.
    pub fn desired_state(self) -> DesiredState {
        match self {
            Goal::Loaded | Goal::Stopped => DesiredState::Loaded,
            Goal::Started | Goal::Reloaded => DesiredState::Launched,
            Goal::Submitted | Goal::Unloaded => DesiredState::Inactive,
        }
    }

    /// Whether a unit has the goal's state as its desired and, unless it is global, current state.
    pub fn is_state_of(self, status: &UnitStatus) -> bool {
        let state = self.desired_state();
        status.desired_state == state && (status.global || status.current_state == state)
    }

    /// The name of the command with this goal.
    pub fn command(self) -> &'static str {
        match self {
            Goal::Submitted => "submit",
            Goal::Loaded => "load",
            Goal::Started => "start",
            Goal::Reloaded => "reload",
            Goal::Stopped => "stop",
            Goal::Unloaded => "unload",
        }
    }

    /// The first words of the command's errors, as in fleet 1.0.
    pub fn error_prefix(self) -> &'static str {
        match self {
            Goal::Submitted => "Error creating units",
            Goal::Loaded => "Error loading units",
            Goal::Started => "Error starting units",
            Goal::Reloaded => "Error reloading units",
            Goal::Stopped => "Failed to stop units",
            Goal::Unloaded => "Failed to unload units",
        }
    }

    /// Whether the command takes a unit down.
    pub fn is_shutdown(self) -> bool {
        matches!(self, Goal::Stopped | Goal::Unloaded)
    }
}
