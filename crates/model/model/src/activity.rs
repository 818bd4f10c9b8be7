//! What a unit is doing on a machine, and why it is not running.
//!
//! This module is the only one that interprets the states of systemd. Agent, scheduler, rollouts,
//! lists, events and metrics ask for the [`Activity`] of a unit, or for its summary, the [`Readiness`].

mod names;

use crate::{DesiredState, Ending, Health, HealthStatus, UnitState};
pub use names::ActivityError;

/// The [`crash`](UnitState::crash) of a service that has ended without an error, and that systemd
/// restarts. It has not crashed, but a rollout must notice it all the same. All releases
/// know it by this text, so it must not change.
pub const CLEAN_EXIT: &str = "exited without an error, and is restarted because of Restart=";

/// Whether a [`crash`](UnitState::crash) is [`CLEAN_EXIT`].
pub fn is_clean_exit(crash: &str) -> bool {
    crash == CLEAN_EXIT
}

/// The SubState of a service while `ExecStartPost=` runs.
const START_POST: &str = "start-post";

/// Why a unit is [paused](Activity::Paused).
pub const PAUSE_REASON: &str =
    "its machine has lost contact with the cluster, and must confirm that it still has the volume";

const NEVER_ELAPSES: &str =
    "the timer will never elapse again; give it a time that recurs, or stop it";

/// What a unit is doing on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Activity {
    /// fleetd has not started the unit.
    Loaded,
    /// The start waits until another unit or machine has stopped.
    Waiting,
    /// A start job is queued or running, or the unit has not passed its health check yet.
    Starting,
    /// The unit is active, and passes its health check if it has one.
    Running,
    /// The processes of the unit stand still, because another machine could have taken its volume.
    Paused,
    /// The unit is active, and fails its health check.
    Unhealthy,
    /// The unit has crashed or was unhealthy, and is not running again yet.
    Restarting,
    /// A stop job is running, or follows when clients have left the unit.
    Stopping,
    /// The unit has ended without an error, as a job does.
    Finished,
    /// A service that is expected to keep running has ended without an error.
    Exited,
    /// systemd has not started the unit, because a condition is not met.
    Skipped,
    /// The unit was stopped on its machine, and not through the cluster.
    Stopped,
    /// systemd has stopped the unit together with another one that it depends on.
    DependencyStopped,
    /// The unit has failed, or could not be started.
    Failed,
}

/// Whether a unit does its work on a machine. The later the variant, the more a stop disrupts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Readiness {
    /// It is not expected to work: it is only loaded, has finished, was skipped, or is being stopped.
    Idle,
    /// It is expected to work and does not.
    Down,
    /// It is on its way to being ready.
    Starting,
    /// It is active, and passes its health check if it has one.
    Ready,
}

/// The ActiveState of systemd, reduced to the differences that matter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActiveState {
    /// The unit is active. It may be reloading its configuration.
    Active,
    /// The unit is starting.
    Activating,
    /// The unit has crashed, and systemd restarts it after `RestartSec=`.
    Restarting,
    /// The unit is stopping.
    Deactivating,
    /// The unit is down, and has not failed.
    Inactive,
    /// The unit has failed.
    Failed,
}

impl ActiveState {
    /// Interprets the ActiveState and SubState of systemd. A state that a later version of systemd
    /// adds counts as active.
    pub fn parse(active: &str, sub: &str) -> ActiveState {
        match active {
            "" | "inactive" | "maintenance" => ActiveState::Inactive,
            "failed" => ActiveState::Failed,
            "activating" if sub.starts_with("auto-restart") => ActiveState::Restarting,
            "activating" => ActiveState::Activating,
            "deactivating" => ActiveState::Deactivating,
            _ => ActiveState::Active,
        }
    }

    /// Whether the unit is active, is starting or stopping, or is about to be restarted.
    pub fn is_up(self) -> bool {
        !matches!(self, ActiveState::Inactive | ActiveState::Failed)
    }
}

/// The state of a unit in systemd, as `systemctl list-units` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// `LoadState`, such as `loaded` or `not-found`.
    pub load: String,
    /// `ActiveState`, such as `active` or `failed`.
    pub active: String,
    /// `SubState`, such as `running`.
    pub sub: String,
    /// Whether a start or restart job is queued or running.
    pub starting: bool,
    /// Whether a stop job is queued or running. The unit stays active while its dependents stop.
    pub stopping: bool,
}

impl Status {
    /// Whether the unit is active, is starting or stopping, or has a queued start job.
    pub fn is_up(&self) -> bool {
        self.starting || self.active_state().is_up()
    }

    /// Returns the ActiveState, reduced to the differences that matter.
    pub fn active_state(&self) -> ActiveState {
        ActiveState::parse(&self.active, &self.sub)
    }

    /// Whether `ExecStartPost=` runs. The state lasts until its end, even if the main process has
    /// crashed.
    pub fn is_in_start_post(&self) -> bool {
        self.sub == START_POST
    }

    /// Whether the unit is a timer that has no next time at present.
    pub fn has_elapsed(&self) -> bool {
        self.sub == "elapsed"
    }
}

/// What is known about a unit on a machine. The [`Activity`] follows from it.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    /// The state in systemd.
    pub state: ActiveState,
    /// Whether fleetd has asked systemd to start the unit.
    pub launched: bool,
    /// Whether the outcome of a start is still unknown.
    pub starting: bool,
    /// Why the unit cannot be brought to its desired state; empty if it can.
    pub problem: &'a str,
    /// How the latest run ended, if that is known.
    pub ending: Option<&'a Ending>,
    /// The verdict of the health check; none if the unit has no check.
    pub health: Option<HealthStatus>,
    /// Whether the unit has crashed or was unhealthy since an operator last started it.
    pub has_failed_before: bool,
}

impl Observation<'_> {
    /// Returns what the unit is doing.
    pub fn activity(&self) -> Activity {
        let start_or_restart = if self.has_failed_before {
            Activity::Restarting
        } else {
            Activity::Starting
        };
        match self.state {
            // this arm is first, because a timer or another unit may start a unit that fleetd has
            // not launched
            ActiveState::Activating => start_or_restart,
            _ if self.starting && !self.launched => Activity::Waiting,
            ActiveState::Restarting => Activity::Restarting,
            _ if self.starting => start_or_restart,
            ActiveState::Active => match self.health {
                None | Some(HealthStatus::Ready) => Activity::Running,
                Some(HealthStatus::Starting) => start_or_restart,
                Some(HealthStatus::Unhealthy) => Activity::Unhealthy,
            },
            ActiveState::Deactivating => Activity::Stopping,
            ActiveState::Failed => Activity::Failed,
            ActiveState::Inactive => self.activity_when_inactive(),
        }
    }

    fn activity_when_inactive(&self) -> Activity {
        match self.ending {
            Some(ending) if self.launched => ending.activity(),
            _ if !self.problem.is_empty() => Activity::Failed,
            _ if self.launched => Activity::Finished,
            _ => Activity::Loaded,
        }
    }
}

impl UnitState {
    /// Returns what the unit is doing.
    pub fn activity(&self) -> Activity {
        if self.paused {
            return Activity::Paused;
        }
        if self.withdrawn {
            return Activity::Stopping;
        }
        let observation = Observation {
            state: self.active_state(),
            launched: self.current_state == DesiredState::Launched,
            starting: self.starting,
            problem: &self.problem,
            ending: self.ending.as_ref(),
            health: self.health.as_ref().map(|health| health.status),
            has_failed_before: self.has_failed_before(),
        };
        observation.activity()
    }

    /// Returns whether the unit does its work.
    pub fn readiness(&self) -> Readiness {
        self.activity().readiness()
    }

    /// Whether the unit is [ready](Readiness::Ready).
    pub fn is_ready(&self) -> bool {
        self.readiness() == Readiness::Ready
    }

    /// Whether the unit is [down](Readiness::Down), or its machine cannot take its version.
    pub fn is_down(&self) -> bool {
        self.is_stuck() || self.readiness() == Readiness::Down
    }

    /// Whether the machine keeps an earlier version, because it cannot take the assigned one.
    pub fn is_stuck(&self) -> bool {
        self.rejected_hash.is_some() && !self.starting
    }

    fn has_failed_before(&self) -> bool {
        // `crash` alone does not count, because a job keeps that of its first run through all later
        // ones. It counts during `ExecStartPost=`, which continues after the main process has
        // crashed.
        let has_crashed_in_this_start = self.sub == START_POST && !self.crash.is_empty();
        let was_unhealthy = self.health.as_ref().is_some_and(|it| it.restarts > 0);
        self.restarts > 0 || self.failures > 0 || was_unhealthy || has_crashed_in_this_start
    }

    /// Explains why a unit that has not failed does not do its work. Empty if there is nothing to
    /// explain.
    pub fn explanation(&self) -> String {
        if self.paused {
            return PAUSE_REASON.to_owned();
        }
        if self.will_not_elapse {
            return NEVER_ELAPSES.to_owned();
        }
        let ending = self.ending.as_ref().map(Ending::explanation);
        let health = || self.health.as_ref().map(Health::explanation);
        ending.or_else(health).unwrap_or_default()
    }

    /// Whether the unit has a health check, and has no verdict since its latest start or change.
    pub fn awaits_readiness(&self) -> bool {
        let health = self.health.as_ref();
        health.is_some_and(|health| health.status == HealthStatus::Starting || health.unconfirmed)
    }

    /// Returns the state of the unit in systemd.
    pub fn active_state(&self) -> ActiveState {
        ActiveState::parse(&self.active, &self.sub)
    }

    /// Whether the unit runs, starts or stops on the machine, or is about to. No other machine may
    /// start it meanwhile.
    pub fn occupies_machine(&self) -> bool {
        let is_start_requested = self.starting && self.current_state == DesiredState::Launched;
        is_start_requested || self.active_state().is_up()
    }

    /// Whether fleetd has started the unit and it is down, although it is not expected to be.
    pub fn is_down_unexpectedly(&self) -> bool {
        let is_launched = self.current_state == DesiredState::Launched;
        is_launched && self.activity().is_down_unexpectedly()
    }

    /// Whether the state proves that the unit has met its conditions on the machine.
    pub fn has_run(&self) -> bool {
        match self.active_state() {
            ActiveState::Active | ActiveState::Restarting | ActiveState::Failed => true,
            // `ExecCondition=` is still running in the sub state `condition`
            ActiveState::Activating => self.sub != "condition",
            // this proves nothing, because `ExecStopPost=` runs even after `ExecCondition=` has
            // failed
            ActiveState::Deactivating => false,
            ActiveState::Inactive => matches!(self.ending, Some(Ending::Finished | Ending::Exited)),
        }
    }

    /// Returns the condition or assertion of the unit that its machine does not meet.
    pub fn unmet_condition(&self) -> Option<&str> {
        match &self.ending {
            Some(Ending::Skipped(condition) | Ending::AssertionFailed(condition)) => {
                Some(condition)
            }
            _ => None,
        }
    }
}

impl Activity {
    /// Returns whether a unit with this activity does its work.
    pub fn readiness(self) -> Readiness {
        match self {
            Activity::Running => Readiness::Ready,
            Activity::Waiting | Activity::Starting | Activity::Paused => Readiness::Starting,
            Activity::Loaded | Activity::Finished | Activity::Skipped | Activity::Stopping => {
                Readiness::Idle
            }
            Activity::Unhealthy
            | Activity::Restarting
            | Activity::Exited
            | Activity::Stopped
            | Activity::DependencyStopped
            | Activity::Failed => Readiness::Down,
        }
    }

    /// Whether a start has had a good outcome: the unit is ready, has finished, or was not needed.
    pub fn is_success(self) -> bool {
        self.readiness() == Readiness::Ready
            || matches!(self, Activity::Finished | Activity::Skipped)
    }

    /// Whether the leader may try another machine for a unit with this activity.
    pub fn may_be_rescheduled(self) -> bool {
        matches!(
            self,
            Activity::Skipped | Activity::Failed | Activity::Restarting
        )
    }

    /// Whether a unit is down, and is not being restarted.
    pub fn is_down_unexpectedly(self) -> bool {
        self.readiness() == Readiness::Down && self != Activity::Restarting
    }

    /// Whether a request to start a launched unit leads to another attempt.
    pub fn needs_start(self) -> bool {
        self.readiness() == Readiness::Down || self == Activity::Skipped
    }

    /// Whether the unit is down unexpectedly, has crashed, or runs with a problem. `reason` is that
    /// of the API's `MachineUnitState::reason`.
    pub fn needs_attention(self, reason: &str) -> bool {
        let has_problem = self == Activity::Running && !reason.is_empty();
        self.readiness() == Readiness::Down || has_problem
    }

    /// Whether the unit is on its way to another activity.
    pub fn is_transitional(self) -> bool {
        matches!(
            self,
            Activity::Waiting
                | Activity::Starting
                | Activity::Paused
                | Activity::Restarting
                | Activity::Stopping
        )
    }
}

impl Ending {
    /// Returns what a unit is doing after its run has ended in this way.
    pub fn activity(&self) -> Activity {
        match self {
            Ending::Finished => Activity::Finished,
            Ending::Exited => Activity::Exited,
            Ending::Skipped(_) => Activity::Skipped,
            Ending::AssertionFailed(_) => Activity::Failed,
            Ending::Stopped => Activity::Stopped,
            Ending::DependencyStopped(_) => Activity::DependencyStopped,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The activity of a unit that fleetd has started.
    fn launched(active: &str, sub: &str, ending: Option<&Ending>) -> Activity {
        let observation = Observation {
            state: ActiveState::parse(active, sub),
            launched: true,
            starting: false,
            problem: "",
            ending,
            health: None,
            has_failed_before: false,
        };
        observation.activity()
    }

    #[test]
    fn states_of_systemd_have_an_activity() {
        for (active, sub, activity) in [
            ("active", "running", Activity::Running),
            ("reloading", "reload", Activity::Running),
            ("refreshing", "refresh", Activity::Running),
            ("activating", "start-pre", Activity::Starting),
            ("activating", "auto-restart", Activity::Restarting),
            ("activating", "auto-restart-queued", Activity::Restarting),
            ("deactivating", "stop-sigterm", Activity::Stopping),
            ("failed", "failed", Activity::Failed),
            ("inactive", "dead", Activity::Finished),
            ("maintenance", "cleaning", Activity::Finished),
        ] {
            assert_eq!(launched(active, sub, None), activity, "{active} ({sub})");
        }
    }

    #[test]
    fn ending_tells_why_an_inactive_unit_is_down() {
        let down = |ending: Ending| launched("inactive", "dead", Some(&ending));
        let condition = "ConditionPathExists=/srv/a b".to_owned();
        assert_eq!(down(Ending::Skipped(condition)), Activity::Skipped);
        assert_eq!(down(Ending::Stopped), Activity::Stopped);
        assert_eq!(down(Ending::Exited), Activity::Exited);
        let running = launched("active", "running", Some(&Ending::Stopped));
        assert_eq!(running, Activity::Running, "an earlier run had ended");
    }

    #[test]
    fn unit_that_fleetd_has_not_started_is_loaded_or_has_a_problem() {
        let observe = |state, starting, problem| {
            let observation = Observation {
                state,
                launched: false,
                starting,
                problem,
                ending: None,
                health: None,
                has_failed_before: false,
            };
            observation.activity()
        };
        assert_eq!(observe(ActiveState::Inactive, false, ""), Activity::Loaded);
        assert_eq!(observe(ActiveState::Inactive, false, "x"), Activity::Failed);
        assert_eq!(observe(ActiveState::Inactive, true, "x"), Activity::Waiting);
        assert_eq!(
            observe(ActiveState::Activating, true, ""),
            Activity::Starting
        );
        let activated_by_its_socket = observe(ActiveState::Active, false, "");
        assert_eq!(activated_by_its_socket, Activity::Running);
    }
}
