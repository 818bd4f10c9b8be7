//! What has become of a unit that was sent to another machine.
//!
//! A machine that does not run a unit may have it for milliseconds. The leader's record of that
//! attempt lasts, so the outcome is the same whether or not a client has seen the unit there.

use api_types::v2::{FailedAttempt, UnitStatus};
use model::{Activity, DesiredState, Ending};

use crate::phase::{Phase, phase};
use crate::state::current_state;
use crate::{Goal, Machine, Reason, Success};

/// How a move has ended: the unit has its desired state on the new machine, is skipped there, or has
/// failed there.
pub type MoveOutcome = Result<Success, Reason>;

/// The goal of a unit that is moved to another machine.
pub fn goal_after_move(status: &UnitStatus) -> Goal {
    match status.desired_state.known() {
        Some(DesiredState::Launched) => Goal::Started,
        _ => Goal::Loaded,
    }
}

/// The outcome of a move to `machine_id`. `before` is the status before the request. `None` while the
/// unit is on its way, and if it has not been on the machine.
pub fn move_outcome(
    before: &UnitStatus,
    status: &UnitStatus,
    machine_id: &str,
) -> Option<MoveOutcome> {
    let attempt_before = attempt_on(before, machine_id).map(|attempt| attempt.count);
    match attempt_on(status, machine_id) {
        Some(attempt) if attempt_before != Some(attempt.count) => {
            Some(failed_attempt(&status.name, attempt))
        }
        _ if status.machine_id != machine_id => None,
        _ if before.machine_id == machine_id => outcome_on_its_machine(status),
        _ => outcome_on_new_machine(status),
    }
}

fn attempt_on<'a>(status: &'a UnitStatus, machine_id: &str) -> Option<&'a FailedAttempt> {
    let mut attempts = status.failed_attempts.iter();
    attempts.find(|attempt| attempt.machine_id == machine_id)
}

fn failed_attempt(unit: &str, attempt: &FailedAttempt) -> MoveOutcome {
    let machine = Machine::new(&attempt.machine_id, &attempt.primary_ip);
    // `condition` is the unmet `Condition...=` or `Assert...=`; empty if the unit itself has failed
    match Ending::unmet(&attempt.condition) {
        _ if attempt.condition.is_empty() => Err(Reason::Rescheduled(unit.to_owned(), machine)),
        skip @ Ending::Skipped(_) => Ok(Success::Skipped(skip.explanation(), Some(machine))),
        failure => Err(Reason::OnMachine(machine, failure.explanation())),
    }
}

/// Returns the outcome on a machine that the unit has just come to. A failed start counts even if
/// systemd has restarted the unit since.
fn outcome_on_new_machine(status: &UnitStatus) -> Option<MoveOutcome> {
    let failed_start = current_state(status).filter(|it| it.start_failed && !it.crash.is_empty());
    match (outcome_on_its_machine(status), failed_start) {
        (None | Some(Ok(Success::Reached(..))), Some(state)) => {
            Some(Err(Reason::problem(status, &state.crash)))
        }
        (outcome, _) => outcome,
    }
}

fn outcome_on_its_machine(status: &UnitStatus) -> Option<MoveOutcome> {
    let has_failed = current_state(status).is_some_and(|it| it.activity() == Activity::Failed);
    match phase(goal_after_move(status), None, status) {
        Phase::Reached | Phase::ProbablyReached | Phase::Skipped(_) => {
            Some(Ok(Success::of(status)))
        }
        Phase::Failed(problem) => Some(Err(problem)),
        // the machine does not meet an assertion
        Phase::Interrupted(problem) if has_failed => Some(Err(problem)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use api_types::v2::MachineUnitState;

    use super::*;

    const CONDITION: &str = "ConditionPathExists=/srv";

    /// A launched unit with this activity on its machine.
    fn on(machine: &str, activity: Activity) -> UnitStatus {
        let state = MachineUnitState {
            machine_id: machine.to_owned(),
            load: "loaded".to_owned(),
            current_state: DesiredState::Launched.into(),
            activity: activity.into(),
            ending: format!("{CONDITION} is not met"),
            ..MachineUnitState::default()
        };
        UnitStatus {
            name: "a.service".to_owned(),
            exists: true,
            desired_state: DesiredState::Launched.into(),
            current_state: DesiredState::Launched.into(),
            machine_id: machine.to_owned(),
            states: vec![state],
            ..UnitStatus::default()
        }
    }

    /// The unit is back on m1 after `count` attempts on m2.
    fn returned(count: u32, condition: &str) -> UnitStatus {
        let attempt = FailedAttempt {
            machine_id: "m2".to_owned(),
            count,
            condition: condition.to_owned(),
            ..FailedAttempt::default()
        };
        UnitStatus {
            failed_attempts: vec![attempt],
            ..on("m1", Activity::Running)
        }
    }

    #[test]
    fn a_move_has_the_same_outcome_if_the_attempt_was_not_seen() {
        let after = |status| move_outcome(&on("m1", Activity::Running), &status, "m2");
        assert_eq!(after(on("m1", Activity::Running)), None);
        assert_eq!(after(on("m2", Activity::Starting)), None);
        let seen = after(on("m2", Activity::Skipped));
        assert!(matches!(seen, Some(Ok(Success::Skipped(..)))), "{seen:?}");
        assert_eq!(after(returned(1, CONDITION)), seen);
        for cause in ["", "AssertPathExists=/srv"] {
            let outcome = after(returned(1, cause));
            assert!(matches!(outcome, Some(Err(_))), "{cause}");
        }
        let mut restarted = on("m2", Activity::Running);
        assert!(matches!(
            after(restarted.clone()),
            Some(Ok(Success::Reached(..)))
        ));
        restarted.states[0].start_failed = true;
        restarted.states[0].crash = "start failed".to_owned();
        assert!(matches!(after(restarted), Some(Err(_))));
    }

    #[test]
    fn an_attempt_before_the_request_is_no_outcome() {
        let after = |status| move_outcome(&returned(1, CONDITION), &status, "m2");
        assert_eq!(after(returned(1, CONDITION)), None);
        assert!(matches!(
            after(returned(2, CONDITION)),
            Some(Ok(Success::Skipped(..)))
        ));
    }
}
