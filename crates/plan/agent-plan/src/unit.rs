//! What a machine knows about one unit.

pub(crate) mod activation;
pub(crate) mod attempt;
mod check_tally;
pub(crate) mod health;
pub(crate) mod launch;
pub(crate) mod orders;
pub(crate) mod reload;
mod report;
pub(crate) mod restart_backoff;
mod seen;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::address::address_of_service;
use model::requirements::HealthCheck;
use model::{ActiveState, Ending, HealthStatus, UnitSpec};
use unitfile::{UnitName, UnitType};

use crate::intent::Intent;
use crate::phase::{Phase, Transition};
use crate::time::Time;
use crate::version::{FileState, Version};
use crate::wait::Wait;
use attempt::Attempt;
use check_tally::CheckTally;
use health::HealthState;
use launch::{Crash, Launch};
use orders::Orders;
use reload::Reload;
use restart_backoff::RestartBackoff;
use seen::Seen;

/// The units of a machine by name.
pub(crate) type Units = BTreeMap<UnitName, Unit>;

/// A unit that is on this machine, or must be.
#[derive(Debug, Default)]
pub(crate) struct Unit {
    /// What the schedule wants of the unit.
    pub(crate) goal: Goal,
    /// The one-time requests to restart, reload or stop it.
    pub(crate) orders: Orders,
    pub(crate) file: FileState,
    /// The version that was prepared for the intent, and is not in place yet.
    pub(crate) next_version: Option<Arc<Version>>,
    /// Whether the machine has all that the next version needs.
    pub(crate) is_fetched: bool,
    pub(crate) fetch_progress: Option<FetchProgress>,
    /// Why the `[Install]` links could not be created.
    pub(crate) install_problem: Option<String>,
    /// How far fleetd has taken the unit.
    pub(crate) phase: Phase,
    /// What systemd has last reported.
    pub(crate) seen: Seen,
    /// The action in progress, or the failure of the previous one.
    pub(crate) attempt: Attempt,
    /// What has become of the latest start.
    pub(crate) launch: Launch,
    pub(crate) restart_backoff: RestartBackoff,
    pub(crate) health: HealthState,
    pub(crate) checks: CheckTally,
    pub(crate) origin: Origin,
    pub(crate) reload: Reload,
    /// Until when a socket or path unit gets another start if it fails: its service has a new version.
    pub(crate) retry_until: Option<Duration>,
    /// The Unix time at which a service in its `After=` became ready, if that has caused another start.
    pub(crate) dependency_ready_at: Option<u64>,
    /// Since when the unit has been out of names and endpoints, because a stop follows.
    pub(crate) withdrawn_since: Option<Duration>,
    /// Why the latest plan has postponed the next step.
    pub(crate) wait: Option<Wait>,
}

/// How far the fetch of a version is.
#[derive(Debug)]
pub(crate) struct FetchProgress {
    pub(crate) version: unitfile::Hash,
    pub(crate) text: String,
}

/// The intent for a unit, and how it came about.
#[derive(Debug, Default)]
pub(crate) struct Goal {
    pub(crate) intent: Intent,
    /// Since when the next step has been due. Units with the same time start together.
    pub(crate) due_since: Duration,
    /// Whether the latest change was `fleetctl stop`, which ends a running job at once.
    pub(crate) is_operator_stop: bool,
    /// The latest request to start the unit that was handled; none before the first intent.
    pub(crate) start_request: Option<u64>,
    /// Its volume is being replaced while it is down.
    pub(crate) gets_other_data: bool,
}

/// Facts about the running processes of a unit that its file and status do not show. They end with
/// the processes.
#[derive(Debug, Default)]
pub(crate) struct Origin {
    /// They were started from the previous file, and must be restarted.
    pub(crate) is_outdated: bool,
    /// The unit's timer has left the machine since.
    pub(crate) had_timer: bool,
    /// They must stop at once: the unit is fenced and this machine cannot claim it, or the access
    /// to one of its volumes was revoked.
    pub(crate) has_lost_claim: bool,
}

impl Unit {
    /// Whether the unit needs its addresses: from before its start until it is down. One that has
    /// started on another machine (`MoveOrder=start-first`) gives them up before it stops.
    pub(crate) fn needs_addresses(&self) -> bool {
        self.spec().is_some_and(|spec| {
            let is_handed_over = spec.requirements.start_first && self.phase.is_stopping();
            let is_running = self.may_be_up() || self.phase == Phase::Starting;
            !spec.requirements.addresses.is_empty() && is_running && !is_handed_over
        })
    }

    /// Whether the unit is starting while its previous machine is expected to keep the addresses.
    pub(crate) fn is_before_handover(&self) -> bool {
        let is_unready =
            self.health_check().is_some() && self.health.status() == HealthStatus::Starting;
        self.spec()
            .is_some_and(|spec| spec.requirements.start_first)
            && (self.phase == Phase::Starting || is_unready)
    }

    /// Returns the meaning of the file that the unit has.
    pub(crate) fn spec(&self) -> Option<&UnitSpec> {
        self.file.version().map(|version| &version.spec)
    }

    /// Returns the version with which the unit starts next.
    pub(crate) fn starting_version(&self) -> Option<&Arc<Version>> {
        self.next_version.as_ref().or(self.file.version())
    }

    /// Whether the machine lacks something that the next version needs.
    pub(crate) fn needs_fetch(&self) -> bool {
        !self.is_fetched && self.has_version_to_fetch()
    }

    /// Whether the next version is being fetched or put in place after that, without a failure so far.
    pub(crate) fn is_arriving(&self) -> bool {
        self.has_version_to_fetch() && self.attempt.failure.is_none()
    }

    fn has_version_to_fetch(&self) -> bool {
        let mut next = self.next_version.iter();
        next.any(|version| version.spec.requirements.needs_fetch())
    }

    /// Whether the version of the intent is in place.
    pub(crate) fn has_intended_file(&self) -> bool {
        let hash = self.goal.intent.hash();
        hash.is_some() && hash == self.file.present_hash()
    }

    /// Returns the unit that a timer starts; none for other units.
    pub(crate) fn timer_job(&self) -> Option<&UnitName> {
        let spec = self.spec()?;
        let job = spec.kind.activated_unit()?;
        (spec.names.systemd.unit_type() == UnitType::Timer).then_some(job)
    }

    /// Returns the unit that a socket or path unit starts, if that is to run; none for other units.
    pub(crate) fn triggered_unit(&self) -> Option<&UnitName> {
        let activated = self.spec()?.kind.activated_unit()?;
        (self.goal.intent.is_run() && self.timer_job().is_none()).then_some(activated)
    }

    pub(crate) fn health_check(&self) -> Option<&HealthCheck> {
        self.file.health_check()
    }

    /// Lets the health follow the status in systemd.
    pub(crate) fn follow_run(&mut self, now: Time) {
        let check = self.file.health_check();
        self.health.follow_status(check, &self.seen, now);
        let version = self.file.version();
        self.checks
            .follow_version(version.map(|version| version.hash));
    }

    /// Whether the result of a health check is counted. It must be about the present run. A failure
    /// counts only while the unit is ready and not stopping, because any other is expected.
    pub(crate) fn counts_check(&self, run: u64, has_passed: bool) -> bool {
        let is_current = self.health.run().is_some_and(|(number, _)| number == run);
        let is_ready = self.health.status() == HealthStatus::Ready;
        is_current && (has_passed || (is_ready && !self.phase.is_stopping()))
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.spec().is_some_and(|spec| spec.requirements.fence)
    }

    /// Whether the unit is active, starting or stopping, or may be.
    pub(crate) fn may_be_up(&self) -> bool {
        self.file.version().is_some() && (self.seen.is_up() || self.seen.status.is_none())
    }

    /// Whether fleetd has started the unit, and leaves it alone at present.
    pub(crate) fn should_run(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Launched) && !self.attempt.is_changing()
    }

    /// Whether fleetd has started the unit, knows the outcome, and leaves it alone at present.
    pub(crate) fn is_settled(&self) -> bool {
        self.phase == Phase::Launched && !self.attempt.is_changing()
    }

    /// Whether the unit has failed after fleetd had started it.
    pub(crate) fn has_failed(&self) -> bool {
        self.is_settled()
            && self.seen.state() == Some(ActiveState::Failed)
            && !self.seen.is_starting()
    }

    /// Whether fleetd has started the unit, and it has ended as a job does.
    pub(crate) fn has_finished(&self) -> bool {
        self.is_settled() && self.launch.ending == Some(Ending::Finished)
    }

    /// Whether systemd restarts the unit after `RestartSec=`.
    pub(crate) fn is_restarting(&self) -> bool {
        self.seen.current_state() == Some(ActiveState::Restarting)
    }

    /// Returns the unit with which this one was stopped, if it should run.
    pub(crate) fn awaited_dependency(&self) -> Option<&UnitName> {
        match &self.launch.ending {
            Some(Ending::DependencyStopped(unit)) if self.should_run() => Some(unit),
            _ => None,
        }
    }

    /// Whether the unit is down because the helper service that adds its `Address=` was not up in
    /// time. Only another start of the unit brings that service back.
    pub(crate) fn is_down_for_address(&self) -> bool {
        let has_address = self
            .spec()
            .is_some_and(|spec| !spec.requirements.addresses.is_empty());
        let is_cause = match &self.launch.ending {
            Some(Ending::DependencyStopped(unit)) => address_of_service(unit).is_some(),
            // systemd may have forgotten the service that the start has waited for
            Some(Ending::Stopped) => has_address,
            _ => false,
        };
        // Require a failed start, because the ending alone is ambiguous: after `systemctl stop` of
        // the unit, the service of its address stops at the same time too.
        self.should_run() && is_cause && matches!(self.launch.crash, Crash::StartFailed(_))
    }

    pub(crate) fn advance(&mut self, transition: Transition) {
        self.phase = self.phase.after(transition);
        // forget the results of the start, as the mark on the disk does for a restarted fleetd
        if !self.phase.is_launched() {
            (self.launch.ending, self.launch.restarts) = (None, 0);
            self.launch.earlier_restarts = 0;
        }
    }

    /// Makes another start due for a unit that is down.
    pub(crate) fn start_again(&mut self, now: Duration) {
        self.advance(Transition::RestartDue);
        self.goal.due_since = now;
        self.launch.forget_crash();
    }

    /// Counts a failure (`RescheduleAfter=`), and notices the first crash since the start. Returns
    /// whether there was either.
    pub(crate) fn notice_failure(&mut self, now: Duration) -> bool {
        let has_failed = self.has_failed();
        let is_uncounted = has_failed && !self.restart_backoff.is_counted();
        if is_uncounted {
            let limit = self
                .spec()
                .and_then(|spec| spec.requirements.reschedule_after);
            self.restart_backoff.count_failure(now, limit);
        }
        let is_watched = self.launch.at.is_some() && self.launch.crash == Crash::None;
        let is_first_crash = is_watched
            && self.is_settled()
            && !self.seen.predates_start
            && (has_failed || self.is_restarting() || self.launch.was_restarted_early(now));
        if is_first_crash {
            self.launch.crash = Crash::Noticed;
        }
        is_uncounted || is_first_crash
    }
}
