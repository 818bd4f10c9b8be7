//! How far a unit is on its way to a [`Goal`], judged from one status.

use api_types::v2::{MachineUnitState, UnitStatus};
use model::{ActiveState, Activity, DesiredState};

use crate::state::{current_state, state_on_its_machine};
use crate::{Goal, Machine, Reason, global};

/// How far a unit is on its way to a [`Goal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The unit has reached the goal.
    Reached,
    /// The unit has reached the goal, unless the status is older than the request.
    ProbablyReached,
    /// The machine does not run the unit, because a condition is not met. The leader may try another
    /// machine.
    Skipped(Reason),
    /// The unit was stopped with another one and starts again with it, or its machine does not meet an
    /// assertion and the leader tries another one.
    Interrupted(Reason),
    /// The unit has failed, unless the status is older than the request.
    Failed(Reason),
    /// The unit is on its way.
    InProgress(Reason),
    /// No machine can run the unit, or its machine is lost.
    Pending(Reason),
    /// The cluster's records differ from the request.
    Superseded(Reason),
}

/// How far a unit is on its way to `goal`. `hash` is that of the submitted unit file, if there was
/// one.
pub(crate) fn phase(goal: Goal, hash: Option<&str>, status: &UnitStatus) -> Phase {
    if let Some(difference) = difference(goal, hash, status) {
        return Phase::Superseded(difference);
    }
    if status.global && goal == Goal::Started {
        return global_start_phase(status);
    }
    if goal.desired_state() != DesiredState::Inactive {
        if status.machine_id.is_empty() {
            return phase_without_machine(goal, status);
        }
        if !status.pending_reason.is_empty() {
            // the machine is lost: the state of the unit is unknown
            return Phase::Pending(Reason::Reported(status.pending_reason.clone()));
        }
    }
    let has_rejected =
        |state: &&MachineUnitState| state.rejected_hash == status.hash && !state.starting;
    if matches!(goal, Goal::Loaded | Goal::Started)
        && let Some(state) = state_on_its_machine(status).filter(has_rejected)
        && !state.problem.is_empty()
    {
        return failed(status, state);
    }
    match goal {
        Goal::Submitted => Phase::Reached,
        Goal::Loaded => load_phase(status),
        Goal::Started | Goal::Reloaded => start_phase(status),
        Goal::Stopped => stop_phase(status),
        Goal::Unloaded => unload_phase(status),
    }
}

/// How the cluster's records differ from the request.
fn difference(goal: Goal, hash: Option<&str>, status: &UnitStatus) -> Option<Reason> {
    if !status.exists {
        return Some(Reason::Destroyed);
    }
    if hash.is_some_and(|hash| hash != status.hash) {
        return Some(Reason::FileReplaced(status.hash.clone()));
    }
    // a unit that its socket has started can be reloaded, too
    let is_activated = goal == Goal::Reloaded && status.desired_state == DesiredState::Loaded;
    if status.desired_state != goal.desired_state() && !is_activated {
        return Some(Reason::StateChanged(status.desired_state.clone()));
    }
    None
}

fn phase_without_machine(goal: Goal, status: &UnitStatus) -> Phase {
    if goal == Goal::Stopped && status.states.is_empty() {
        return Phase::Reached;
    }
    match status.pending_reason.as_str() {
        "" if status.global => Phase::InProgress(Reason::state(status)),
        "" => Phase::InProgress(Reason::NotScheduled),
        reason if status.skipped => Phase::Skipped(Reason::Reported(reason.to_owned())),
        reason => Phase::Pending(Reason::Reported(reason.to_owned())),
    }
}

fn load_phase(status: &UnitStatus) -> Phase {
    match current_state(status) {
        // the machine is fetching its files
        Some(state) if state.starting && status.current_state == DesiredState::Inactive => {
            Phase::InProgress(Reason::state(status))
        }
        Some(state) if !state.problem.is_empty() => failed(status, state),
        Some(_) if status.current_state == DesiredState::Loaded => {
            on_previous_machine(status).map_or(Phase::Reached, Phase::InProgress)
        }
        _ => Phase::InProgress(Reason::state(status)),
    }
}

fn start_phase(status: &UnitStatus) -> Phase {
    let Some(state) = current_state(status) else {
        return Phase::InProgress(Reason::state(status));
    };
    // the problem of a unit that is stopping may be that of an earlier attempt to stop it
    if state.starting || state.active_state() == ActiveState::Deactivating {
        return Phase::InProgress(Reason::state(status));
    }
    if !state.problem.is_empty() {
        return failed(status, state);
    }
    if status.current_state != DesiredState::Launched {
        return Phase::InProgress(Reason::state(status));
    }
    let is_loaded = state.load == "loaded";
    match state.activity() {
        Activity::Running if is_loaded => Phase::Reached,
        // only probably, because API v1 shows a unit with a queued start job in the same way
        Activity::Finished | Activity::Exited if is_loaded => Phase::ProbablyReached,
        Activity::Skipped => Phase::Skipped(Reason::Reported(state.ending.clone())),
        Activity::DependencyStopped => Phase::Interrupted(Reason::state(status)),
        // an unmet assertion, after which the leader tries another machine
        Activity::Failed if !state.ending.is_empty() && !status.skipped => {
            Phase::Interrupted(Reason::state(status))
        }
        activity if activity.is_transitional() => Phase::InProgress(Reason::state(status)),
        _ => Phase::Failed(Reason::state(status)),
    }
}

fn stop_phase(status: &UnitStatus) -> Phase {
    let Some(state) = current_state(status) else {
        return Phase::InProgress(Reason::state(status));
    };
    if let Some(reason) = on_previous_machine(status) {
        return Phase::InProgress(reason);
    }
    let is_only_loaded = status.current_state == DesiredState::Loaded;
    match state.active_state() {
        ActiveState::Inactive | ActiveState::Failed if is_only_loaded => Phase::Reached,
        // a socket, timer or path unit has started it again
        ActiveState::Active if is_only_loaded => Phase::ProbablyReached,
        _ if !state.problem.is_empty() => failed(status, state),
        _ => Phase::InProgress(Reason::state(status)),
    }
}

/// The reason for a unit that is still up on a machine which it is leaving, as a job is until its run ends.
pub fn on_previous_machine(status: &UnitStatus) -> Option<Reason> {
    let is_elsewhere = |state: &&MachineUnitState| {
        state.machine_id != status.machine_id && state.active_state().is_up()
    };
    let previous = status.states.iter().find(is_elsewhere)?;
    let machine = Machine::new(&previous.machine_id, "");
    let is_scheduled = !status.machine_id.is_empty();
    is_scheduled.then(|| Reason::OnPreviousMachine(machine, previous.active.clone()))
}

fn unload_phase(status: &UnitStatus) -> Phase {
    if status.machine_id.is_empty() && status.states.is_empty() {
        return Phase::Reached;
    }
    let mut states = status.states.iter();
    match states.find(|state| !state.problem.is_empty()) {
        Some(state) => failed(status, state),
        None => Phase::InProgress(Reason::state(status)),
    }
}

fn failed(status: &UnitStatus, state: &MachineUnitState) -> Phase {
    Phase::Failed(Reason::problem(status, &state.problem))
}

/// How far the start of a global unit is. Machines that skip it because of a condition do not count.
fn global_start_phase(status: &UnitStatus) -> Phase {
    let has_current_file = |state: &&MachineUnitState| state.hash == status.hash;
    let states = || status.states.iter().filter(has_current_file);
    if let Some(failure) = states().find_map(global::failure) {
        return Phase::Failed(failure);
    }
    let done = states().filter(|it| it.activity().is_success()).count();
    if done >= status.scheduled_machines {
        Phase::Reached
    } else {
        Phase::InProgress(Reason::StartedOn(done, status.scheduled_machines))
    }
}

#[cfg(test)]
mod tests {
    use api_types::v2::Extensible;

    use super::{Goal, MachineUnitState, UnitStatus, load_phase};
    use crate::Success;

    /// A phase with its reason in words.
    #[derive(Debug, PartialEq, Eq)]
    enum Phase {
        Reached,
        ProbablyReached,
        Failed(String),
        InProgress(String),
        Pending(String),
        Superseded(String),
    }

    fn phase(goal: Goal, hash: Option<&str>, status: &UnitStatus) -> Phase {
        let words = |reason: crate::Reason| {
            reason.describe(|machine| format!("{:.8}.../{}", machine.id, machine.address))
        };
        match super::phase(goal, hash, status) {
            super::Phase::Reached => Phase::Reached,
            super::Phase::ProbablyReached => Phase::ProbablyReached,
            super::Phase::Failed(reason) => Phase::Failed(words(reason)),
            super::Phase::InProgress(reason) => Phase::InProgress(words(reason)),
            super::Phase::Pending(reason) => Phase::Pending(words(reason)),
            super::Phase::Superseded(reason) => Phase::Superseded(words(reason)),
            other => panic!("unexpected phase {other:?}"),
        }
    }

    fn status(desired: &str, current: &str, systemd: &str) -> UnitStatus {
        let mut fields = systemd.split('/').map(str::to_owned);
        let mut field = || fields.next().unwrap_or_default();
        UnitStatus {
            name: "a.service".to_owned(),
            exists: true,
            hash: "aaaaaaaaaa".to_owned(),
            desired_state: Extensible::from_name(desired),
            current_state: Extensible::from_name(current),
            machine_id: "1f8dd9642222".to_owned(),
            primary_ip: "10.0.0.1".to_owned(),
            states: vec![MachineUnitState {
                machine_id: "1f8dd9642222".to_owned(),
                hash: "aaaaaaaaaa".to_owned(),
                load: field(),
                active: field(),
                sub: field(),
                current_state: Extensible::from_name(current),
                problem: field(),
                ..MachineUnitState::default()
            }],
            ..UnitStatus::default()
        }
    }

    fn started(current: &str, systemd: &str) -> Phase {
        phase(Goal::Started, None, &status("launched", current, systemd))
    }

    fn failed(text: &str) -> Phase {
        Phase::Failed(text.to_owned())
    }

    fn in_progress(text: &str) -> Phase {
        Phase::InProgress(format!("scheduled on 1f8dd964.../10.0.0.1, {text}"))
    }

    #[test]
    fn a_unit_has_started_when_it_is_active() {
        assert_eq!(started("launched", "loaded/active/running"), Phase::Reached);
        assert_eq!(
            started("launched", "loaded/active/listening"),
            Phase::Reached
        );
        assert_eq!(
            started("loaded", "loaded/active/running"),
            in_progress("active (running)")
        );
        assert_eq!(
            started("launched", "loaded/activating/start-pre"),
            in_progress("activating (start-pre)")
        );
    }

    #[test]
    fn a_finished_oneshot_has_started() {
        assert_eq!(
            started("launched", "loaded/inactive/dead"),
            Phase::ProbablyReached
        );
    }

    #[test]
    fn a_load_waits_for_the_files() {
        let mut status = status(
            "loaded",
            "inactive",
            "not-found/inactive/dead/fetching its files",
        );
        assert!(matches!(load_phase(&status), super::Phase::Failed(_)));
        status.states[0].starting = true;
        assert!(matches!(load_phase(&status), super::Phase::InProgress(_)));
    }

    #[test]
    fn a_queued_start_job_is_in_progress_in_any_state() {
        let queued = |systemd: &str| {
            let mut status = status("launched", "launched", systemd);
            status.states[0].starting = true;
            phase(Goal::Started, None, &status)
        };
        let text = "inactive, start job queued";
        assert_eq!(queued("loaded/inactive/dead"), in_progress(text));
        assert_eq!(
            queued("loaded/failed/failed"),
            in_progress("failed (failed)")
        );
        assert_eq!(
            queued("loaded/activating/auto-restart/start job failed: failed"),
            in_progress("activating (auto-restart)")
        );
    }

    #[test]
    fn a_blocked_start_is_in_progress_in_any_state() {
        for systemd in ["loaded/inactive/dead", "loaded/active/running"] {
            let problem = "machine 2ab9 has not stopped it yet";
            let mut status = status("launched", "loaded", &format!("{systemd}/{problem}"));
            status.states[0].starting = true;
            let phase_of_start = phase(Goal::Started, None, &status);
            assert_eq!(
                phase_of_start,
                in_progress(&format!("not started yet: {problem}"))
            );
        }
    }

    #[test]
    fn failed_starts() {
        let machine = "scheduled on 1f8dd964.../10.0.0.1";
        assert_eq!(
            started("launched", "loaded/failed/failed"),
            failed(&format!("{machine}, failed (failed)"))
        );
        assert_eq!(
            started("launched", "not-found/inactive/dead"),
            failed(&format!("{machine}, inactive (dead)"))
        );
        assert_eq!(
            started("loaded", "loaded/inactive/dead/no such file"),
            failed(&format!("{machine}, inactive (dead): no such file"))
        );
    }

    #[test]
    fn states_of_another_unit_file_are_ignored() {
        let mut old = status("launched", "launched", "loaded/active/running");
        old.states[0].hash = "bbbbbbbbbb".to_owned();
        assert_eq!(
            phase(Goal::Started, None, &old),
            in_progress("active (running): its previous version has not stopped yet")
        );
        let superseded =
            Phase::Superseded("another client replaced its unit file (aaaaaaa)".to_owned());
        assert_eq!(phase(Goal::Started, Some("cccccccccc"), &old), superseded);
    }

    #[test]
    fn a_unit_without_machine_is_pending_or_stopped() {
        let mut unscheduled = status("launched", "inactive", "");
        (unscheduled.machine_id, unscheduled.states) = (String::new(), Vec::new());
        unscheduled.pending_reason = "there are no machines".to_owned();
        let pending = Phase::Pending("there are no machines".to_owned());
        assert_eq!(phase(Goal::Started, None, &unscheduled), pending);
        unscheduled.desired_state = Extensible::from_name("loaded");
        assert_eq!(phase(Goal::Stopped, None, &unscheduled), Phase::Reached);
        let message = Success::of(&unscheduled).describe("a.service", |it| it.id.clone());
        assert_eq!(message, "Unit a.service inactive");
    }

    #[test]
    fn a_unit_on_a_lost_machine_is_pending() {
        let why = "machine 1f8dd964 is lost: the unit waits for it (Sticky=)";
        for (goal, desired) in [(Goal::Started, "launched"), (Goal::Stopped, "loaded")] {
            let mut lost = status(desired, "inactive", "");
            (lost.states, lost.pending_reason) = (Vec::new(), why.to_owned());
            assert_eq!(phase(goal, None, &lost), Phase::Pending(why.to_owned()));
        }
    }

    #[test]
    fn stopping_and_unloading() {
        let stop =
            |current, systemd| phase(Goal::Stopped, None, &status("loaded", current, systemd));
        assert_eq!(stop("loaded", "loaded/inactive/dead"), Phase::Reached);
        assert_eq!(stop("loaded", "loaded/failed/failed"), Phase::Reached);
        assert_eq!(
            stop("launched", "loaded/inactive/dead"),
            in_progress("inactive (dead)")
        );
        assert_eq!(
            stop("loaded", "loaded/deactivating/stop"),
            in_progress("deactivating (stop)")
        );
        assert_eq!(
            stop("loaded", "loaded/active/running"),
            Phase::ProbablyReached
        );
        let unload = |status: &UnitStatus| phase(Goal::Unloaded, None, status);
        let mut unloaded = status("inactive", "inactive", "loaded/inactive/dead");
        assert_eq!(unload(&unloaded), in_progress("inactive (dead)"));
        (unloaded.machine_id, unloaded.states) = (String::new(), Vec::new());
        assert_eq!(unload(&unloaded), Phase::Reached);
    }
}

#[cfg(test)]
mod global_tests {
    use api_types::v2::MachineUnitState;
    use model::DesiredState;

    use super::*;
    use crate::Machine;

    /// A unit that is scheduled to two machines, with these active states and problems.
    fn status(states: &[(&str, &str)]) -> UnitStatus {
        let state = |(active, problem): &(&str, &str)| MachineUnitState {
            machine_id: "1f8dd9642222".to_owned(),
            active: (*active).to_owned(),
            problem: (*problem).to_owned(),
            current_state: DesiredState::Launched.into(),
            ..MachineUnitState::default()
        };
        UnitStatus {
            scheduled_machines: 2,
            states: states.iter().map(state).collect(),
            ..UnitStatus::default()
        }
    }

    #[test]
    fn unit_has_started_when_all_its_machines_run_it() {
        let running = ("active", "");
        let in_progress = Phase::InProgress(Reason::StartedOn(1, 2));
        assert_eq!(global_start_phase(&status(&[running])), in_progress);
        let starting = status(&[running, ("activating", "")]);
        assert_eq!(global_start_phase(&starting), in_progress);
        assert_eq!(
            global_start_phase(&status(&[running, running])),
            Phase::Reached
        );
        let failed = status(&[running, ("failed", "no such file")]);
        let problem =
            Reason::OnMachine(Machine::new("1f8dd9642222", ""), "no such file".to_owned());
        assert_eq!(global_start_phase(&failed), Phase::Failed(problem));
    }
}
