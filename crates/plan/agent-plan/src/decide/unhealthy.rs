//! Which unhealthy unit is restarted now, and why the others wait.
//!
//! A restart does not help a unit whose database is down, and many restarts at once harm the database
//! when it returns. No check tells that case from a unit that hangs, so restarts are never given up,
//! only spread out:
//!
//! - A machine restarts one unit at a time.
//! - While most instances of a service fail, the cluster restarts one of them at a time.

use std::time::Duration;

use unitfile::UnitName;

use super::draft::Draft;
use crate::inquiry::{Answer, Question};
use crate::plan::Action;
use crate::wait::Wait;

/// How long the restart of a unit holds up others on its machine, unless it is ready earlier. One of
/// them may be what the unit is waiting for.
const TURN: Duration = Duration::from_secs(10);

pub(super) fn restart_unhealthy(draft: &mut Draft<'_>) {
    let (mut due, mut restarting) = (Vec::new(), None);
    for (name, unit) in &draft.state.units {
        if let Some((began, until)) = unit.health.restart_in_progress()
            && !draft.has_come(until)
            && !draft.has_come(began + TURN)
        {
            restarting = Some(name);
        }
        if let Some((at, unhealthy_since)) = unit.health.restart_due()
            && unit.attempt.operation.is_none()
            && draft.has_come(at)
        {
            due.push((unhealthy_since, name, unit.health.awaits_confirmation()));
        }
    }
    // begin with the unit that has failed first, which is the most likely cause
    due.sort();
    for (_, name, awaits_confirmation) in due {
        if let Some(other) = restarting {
            draft.wait(name, Wait::OtherRestart(other.clone()));
        } else if has_turn(draft, name) && !awaits_confirmation {
            draft.act(name, Action::RestartUnhealthy);
            restarting = Some(name);
        }
    }
}

/// Whether no other instance of the unit's service goes first. A machine that cannot read the records
/// restarts its units all the same.
fn has_turn(draft: &mut Draft<'_>, name: &UnitName) -> bool {
    let Some((answer, _)) = draft.ask(name, Question::Peers) else {
        return false;
    };
    if let Answer::Peers(peers) = answer
        && let Some((unit, machine)) = peers.ahead.as_ref().filter(|_| peers.fail_together())
    {
        draft.wait(name, Wait::PeerRestart(unit.clone(), machine.clone()));
        return false;
    }
    true
}
