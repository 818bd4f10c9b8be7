//! A unit that fleetd manages on this machine: its phase, its status in systemd, and the latest
//! operation on it.

mod crash_monitor;
mod operation;
mod report;
mod restart_backoff;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use fleet::{ActiveState, Assignment, DesiredState, Ending};
use systemd::{JobResult, Status};
use tokio::time::Instant;
use unitfile::{Hash, UnitName};

use crate::failure::Failure;
use crate::file_batch::FileChange;
use crate::lifecycle::{LocalUnit, Phase, Transition};
use crate::unit_files::ManagedFile;
use crash_monitor::CrashMonitor;
use operation::Operation;
use restart_backoff::RestartBackoff;

/// The units of this machine by name.
pub(crate) type ManagedUnits = BTreeMap<UnitName, ManagedUnit>;

/// A unit on this machine.
#[derive(Debug, Default)]
pub(crate) struct ManagedUnit {
    /// The unit file that fleetd has written; none if there is none, or if its content is
    /// uncertain.
    pub(crate) file: Option<Hash>,
    pub(crate) phase: Phase,
    /// The latest operation: a stop, a change of the file, or a start.
    pub(crate) operation: Operation,
    pub(crate) restart_backoff: RestartBackoff,
    pub(crate) crash_monitor: CrashMonitor,
    /// The status that systemd last reported.
    status: Option<Status>,
    /// Since when the unit has the active state in `status`, if that is known.
    state_since: Option<SystemTime>,
    /// How the latest run ended; none while the unit is up, and if it is not known.
    ending: Option<Ending>,
    /// How often systemd has restarted the unit since fleetd last started it.
    restarts: u32,
    /// Whether `status` is older than the latest start.
    status_outdated: bool,
    /// Why the latest start failed, although systemd had accepted it.
    start_problem: Option<String>,
    /// Why the `[Install]` links could not be created.
    install_problem: Option<String>,
    /// The latest request to start the unit that was handled; none before the first schedule.
    start_request: Option<u64>,
    /// How often the machine's lease had expired when the unit was last started.
    lease_expiries_at_start: u64,
}

impl From<ManagedFile> for ManagedUnit {
    fn from(found: ManagedFile) -> ManagedUnit {
        ManagedUnit {
            file: found.hash,
            phase: found.phase,
            ending: found.ending,
            crash_monitor: CrashMonitor::adopt(),
            ..ManagedUnit::default()
        }
    }
}

impl ManagedUnit {
    /// Returns what the reconciler needs to derive the next steps.
    pub(crate) fn to_local_unit(&self, triggered: bool) -> LocalUnit {
        LocalUnit {
            file: self.file,
            phase: self.phase,
            active: self.is_up(),
            triggered,
            readiness: self.operation.readiness(),
        }
    }

    /// Whether the unit is active, starting or stopping, or may be.
    pub(crate) fn is_up(&self) -> bool {
        let reported_up = self.status.as_ref().is_none_or(Status::is_up);
        self.file.is_some() && (reported_up || self.status_outdated)
    }

    /// Whether the unit is down in the middle of an operation. This status is not published,
    /// because it would look like the outcome of the latest start.
    pub(crate) fn is_down_during_operation(&self) -> bool {
        self.operation.in_progress && !self.is_up()
    }

    /// Whether the unit has failed after fleetd had started it.
    pub(crate) fn has_failed(&self) -> bool {
        let is_failed =
            |status: &Status| status.active_state() == ActiveState::Failed && !status.starting;
        self.status.as_ref().is_some_and(is_failed)
            && self.phase.is_launched()
            && self.phase != Phase::Starting
            && !self.operation.in_progress
            && !self.status_outdated
    }

    /// Whether fleetd has started the unit, and it has ended as a job does.
    pub(crate) fn has_finished(&self) -> bool {
        self.phase == Phase::Launched
            && !self.operation.in_progress
            && self.ending == Some(Ending::Finished)
    }

    /// Whether the outcome of the latest start is known, and no crash since then.
    pub(crate) fn may_have_crashed(&self) -> bool {
        self.phase == Phase::Launched
            && !self.operation.in_progress
            && !self.status_outdated
            && self.crash_monitor.is_active()
    }

    /// Whether the unit has failed, is about to be restarted by systemd, or was restarted lately.
    pub(crate) fn has_crashed(&self) -> bool {
        let was_restarted = self.restarts > 0 && self.crash_monitor.observes_restarts();
        self.has_failed() || self.is_restarting() || was_restarted
    }

    /// Whether the unit has crashed, and systemd restarts it after `RestartSec=`.
    pub(crate) fn is_restarting(&self) -> bool {
        self.active_state() == Some(ActiveState::Restarting) && !self.status_outdated
    }

    /// Whether fleetd has started the unit, and it is up.
    pub(crate) fn is_launched_and_up(&self) -> bool {
        self.phase == Phase::Launched && self.active_state().is_some_and(ActiveState::is_up)
    }

    /// systemd has restarted the unit this often since its latest start. Returns whether that is new.
    pub(crate) fn restarted(&mut self, restarts: u32) -> bool {
        std::mem::replace(&mut self.restarts, restarts) != restarts
    }

    /// Whether fleetd has started the unit, it is down without a failure, and the reason is not known.
    /// `status` is its new status.
    pub(crate) fn has_unknown_ending(&self, status: &Status) -> bool {
        self.phase.is_launched()
            && !matches!(self.phase, Phase::Stopping { .. })
            && !self.operation.in_progress
            && !status.starting
            && status.active_state() == ActiveState::Inactive
            && self.ending.is_none()
    }

    /// The run of the unit has ended in this way.
    pub(crate) fn ended(&mut self, ending: Ending) {
        self.ending = Some(ending);
    }

    /// Returns the unit with which this one was stopped, if it should run.
    pub(crate) fn awaited_dependency(&self) -> Option<&UnitName> {
        let should_run = self.phase == Phase::Launched && !self.operation.in_progress;
        match &self.ending {
            Some(Ending::DependencyStopped(unit)) if should_run => Some(unit),
            _ => None,
        }
    }

    /// Prepares another start of a unit that is down.
    pub(crate) fn start_again(&mut self) {
        self.phase = self.phase.after(Transition::RestartDue);
        self.ending = None;
        // they are about the previous start
        self.start_problem = None;
        self.crash_monitor = CrashMonitor::default();
    }

    /// Prepares another start if the unit is down and a client has asked for it. Returns whether that
    /// is the case.
    ///
    /// The request in the first schedule was made before this agent has started.
    pub(crate) fn follow_start_request(&mut self, assignment: &Assignment) -> bool {
        let requested = assignment.start_request;
        let Some(handled) = self.start_request else {
            self.start_request = Some(requested);
            return false;
        };
        if requested <= handled || self.operation.in_progress {
            return false;
        }
        self.start_request = Some(requested);
        let is_down = (!self.is_up() || self.is_restarting()) && self.phase.is_launched();
        if is_down {
            self.restart_backoff = RestartBackoff::default();
            self.start_again();
        }
        is_down
    }

    /// Returns the state that systemd last reported.
    pub(crate) fn active_state(&self) -> Option<ActiveState> {
        self.status.as_ref().map(Status::active_state)
    }

    /// Whether systemd may have restarted the unit since its previous status, if it has reported a
    /// change: the unit is active as before.
    pub(crate) fn may_be_restarted(&self, status: &Status) -> bool {
        let previous = self.status.as_ref();
        status.active_state() == ActiveState::Active
            && previous.is_some_and(|it| has_same_state(it, status))
    }

    /// Records when systemd says that the present state began. The agent has seen the
    /// beginning a little later, which is not worth another write.
    pub(crate) fn state_began(&mut self, time: SystemTime) {
        let is_later = |known: SystemTime| time > known + Duration::from_secs(1);
        if self.state_since.is_none_or(is_later) {
            self.state_since = Some(time);
        }
    }

    /// Whether the unit has failed and the failure was not counted yet (`RescheduleAfter=`).
    pub(crate) fn has_uncounted_failure(&self) -> bool {
        self.has_failed() && !self.restart_backoff.is_counted()
    }

    /// Whether an operation is in progress or waits for its next attempt.
    pub(crate) fn is_busy(&self) -> bool {
        self.operation.in_progress || self.operation.paused_until().is_some()
    }

    /// Whether fleetd is stopping the unit, or tries that again after a pause.
    pub(crate) fn is_being_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopping { .. }) && self.is_busy()
    }

    /// Records the status that systemd reports. Returns whether the unit came up or went
    /// down.
    pub(crate) fn observe(&mut self, status: Status) -> bool {
        let was_up = self.is_up();
        let active = status.active_state() == ActiveState::Active;
        if status.is_up() {
            self.ending = None;
        }
        if active {
            // it has recovered, for example because of `Restart=`
            self.start_problem = None;
            self.restart_backoff.recovered(Instant::now());
        }
        self.phase = self.phase.after(Transition::Observed { active });
        self.state_since = match &self.status {
            Some(previous) if has_same_state(previous, &status) => self.state_since,
            None if self.state_since.is_some() || !status.is_up() => self.state_since,
            _ => Some(SystemTime::now()),
        };
        self.status = Some(status);
        self.status_outdated = false;
        self.is_up() != was_up
    }

    /// fleetd is about to stop the unit.
    pub(crate) fn stop_requested(&mut self) {
        self.phase = self.phase.after(Transition::StopRequested);
    }

    /// The unit is down because fleetd stopped it.
    pub(crate) fn stopped(&mut self, status: Status) {
        self.phase = self.phase.after(Transition::Stopped);
        self.restart_backoff = RestartBackoff::default();
        self.observe(status);
        self.start_problem = None;
        self.operation.succeed();
    }

    /// Completes a stop whose end was not reported, for example because the connection to systemd
    /// was lost. Returns whether there was one.
    pub(crate) fn complete_unreported_stop(&mut self) -> bool {
        let is_stopping = matches!(self.phase, Phase::Stopping { .. });
        let is_complete = is_stopping && !self.operation.in_progress && !self.is_up();
        if is_complete {
            self.phase = self.phase.after(Transition::Stopped);
            // the only problem was the missing report
            self.operation.succeed();
        }
        is_complete
    }

    /// Cancels a stop that was requested but not carried out, if the unit runs as it is assigned
    /// now. Returns whether there was one.
    pub(crate) fn cancel_obsolete_stop(&mut self, assignment: &Assignment) -> bool {
        let runs_as_assigned =
            self.file == Some(assignment.hash) && assignment.desired == DesiredState::Launched;
        if self.operation.in_progress || !runs_as_assigned {
            return false;
        }
        let previous = self.phase;
        self.phase = previous.after(Transition::StopObsolete);
        self.phase != previous
    }

    /// fleetd is about to start the unit, after the machine's lease has expired `lease_expiries`
    /// times.
    pub(crate) fn start_requested(&mut self, lease_expiries: u64) {
        self.lease_expiries_at_start = lease_expiries;
        self.crash_monitor = CrashMonitor::start();
        self.ending = None;
        self.restarts = 0;
    }

    /// Whether the machine's lease has expired since the unit was last started.
    pub(crate) fn started_before_expiry(&self, lease_expiries: u64) -> bool {
        self.lease_expiries_at_start != lease_expiries
    }

    /// systemd has accepted the start job.
    pub(crate) fn start_queued(&mut self) {
        self.phase = self.phase.after(Transition::StartQueued);
        self.status_outdated = true;
        self.restart_backoff.started();
        self.operation.succeed();
    }

    /// The job counts as started, because it has succeeded before a move or a reboot.
    pub(crate) fn finished_earlier(&mut self) {
        let started = self.phase.after(Transition::StartQueued);
        self.phase = started.after(Transition::StartEnded);
        self.ending = Some(Ending::Finished);
        self.operation.succeed();
    }

    /// The start job has ended.
    pub(crate) fn start_ended(&mut self, name: &UnitName, result: &JobResult) {
        match result {
            // the unit was stopped or got another file since: the result is about its end, not
            // about its start
            JobResult::Failed(_) if !self.phase.is_launched() => {}
            JobResult::Failed(reason) => {
                tracing::warn!(unit = %name, reason, "start failed");
                let problem = format!("start failed: {reason}");
                self.crash_monitor.start_failed(problem.clone());
                self.start_problem = Some(problem);
            }
            JobResult::Done => self.start_problem = None,
            JobResult::Canceled | JobResult::Skipped | JobResult::Lost => {}
        }
        self.phase = self.phase.after(Transition::StartEnded);
    }

    /// systemd has stopped the fenced unit because the machine's lease had expired.
    pub(crate) fn lease_expired(&mut self) {
        self.phase = self.phase.after(Transition::LeaseExpired);
        self.status_outdated = false;
    }

    /// Prepares the next start of a failed unit, if the pause before it is over.
    pub(crate) fn restart_if_due(&mut self, now: Instant) {
        if self.restart_backoff.take_due(now) {
            self.phase = self.phase.after(Transition::RestartDue);
        }
    }

    /// The unit file is in place. The operation continues with a start if `start` is true.
    pub(crate) fn file_prepared(&mut self, change: FileChange, start: bool) {
        self.file_changed(change);
        self.start_problem = None;
        if !start {
            self.operation.succeed();
        }
    }

    /// The unit file is in place, but the operation has not succeeded yet.
    pub(crate) fn file_changed(&mut self, change: FileChange) {
        match change {
            FileChange::Removed => *self = ManagedUnit::default(),
            FileChange::Written {
                hash,
                install_problem,
                must_reload: _,
            } => {
                self.file = Some(hash);
                self.phase = self.phase.after(Transition::FileWritten);
                self.restart_backoff = RestartBackoff::default();
                // the crash was one of the previous version
                self.crash_monitor = CrashMonitor::default();
                self.install_problem = install_problem;
            }
            FileChange::Unchanged => {}
        }
    }

    /// The file operation failed. If another file was to be written, it is uncertain which one is
    /// there, and which one systemd has loaded.
    pub(crate) fn file_failed(&mut self) {
        let assigned_file = self.operation.assignment().map(|assigned| assigned.hash);
        if assigned_file.is_some() && assigned_file != self.file {
            self.file = None;
        }
    }

    pub(crate) fn operation_failed(&mut self, name: &UnitName, failure: Failure) {
        self.operation.fail(name, failure);
    }
}

/// Whether the active state is the same. A unit that reloads its configuration stays active.
fn has_same_state(previous: &Status, status: &Status) -> bool {
    previous.active_state() == status.active_state()
}
