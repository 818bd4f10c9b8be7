//! Notes the actions of a plan as in progress, and its reasons to wait.
//!
//! A *batch* is the file changes that share one reload of systemd. An [`Operation`] here is the
//! action of one unit whose result is outstanding.

use std::collections::BTreeSet;

use unitfile::UnitName;

use crate::phase::Transition;
use crate::plan::{Action, Plan};
use crate::state::State;
use crate::time::Time;
use crate::unit::Unit;
use crate::unit::attempt::Operation;
use crate::unit::launch::{Crash, Launch};
use crate::unit::reload::InPlace;

/// Records in `state` that the actions of a plan have begun. `starts` are the units that the batch
/// prepares for a start.
pub(crate) fn begin(state: &mut State, plan: &Plan, starts: &BTreeSet<UnitName>, now: Time) {
    state.notes.clear();
    for (name, unit) in &mut state.units {
        let wait = plan.waits.get(name);
        if unit.wait.as_ref() != wait {
            unit.wait = wait.cloned();
            state.changed.insert(name.clone());
        }
    }
    for (name, action) in &plan.actions {
        match (action, state.units.get_mut(name)) {
            (Action::Ask(question), _) => state.inquiries.asked((name.clone(), *question)),
            (Action::RestartUnhealthy, Some(unit)) => {
                begin_action(unit, action, false, now);
                state.changed.insert(name.clone());
            }
            (_, Some(unit)) => begin_action(unit, action, starts.contains(name), now),
            (_, None) => {}
        }
    }
}

/// Notes since when each of the `withdrawn` units has been out of DNS names and endpoints, and
/// clears that time for all other units.
pub(crate) fn note_withdrawn(state: &mut State, withdrawn: &BTreeSet<UnitName>, now: Time) {
    for (name, unit) in &mut state.units {
        if unit.withdrawn_since.is_some() != withdrawn.contains(name) {
            unit.withdrawn_since = withdrawn.contains(name).then_some(now.monotonic);
            state.changed.insert(name.clone());
        }
    }
}

/// Records one action as in progress. With `then_start`, the unit starts after its files have been
/// changed.
fn begin_action(unit: &mut Unit, action: &Action, then_start: bool, now: Time) {
    let operation = match action {
        Action::Prepare(hash) => Operation::Prepare(*hash),
        Action::Fetch(version) => Operation::Fetch(version.hash),
        Action::Stop { .. } => {
            unit.advance(Transition::StopRequested);
            Operation::Stop
        }
        Action::WriteFile(version) => Operation::Change {
            write: Some(version.clone()),
            then_start,
        },
        Action::RemoveFile { .. }
        | Action::CheckFile
        | Action::Claim(..)
        | Action::Reload
        | Action::Restart
        | Action::RemoveStamp
        | Action::Resume(..) => {
            unit.origin.is_outdated = false;
            // A unit's actions in a batch share one operation. Keep the operation that an earlier
            // action has begun, because that of `WriteFile` has the new version.
            let write = None;
            let begun = unit.attempt.operation.take();
            begun.unwrap_or(Operation::Change { write, then_start })
        }
        Action::Start => {
            unit.launch = Launch::at(now);
            Operation::Start { is_revoked: false }
        }
        Action::KeepRunning { must_reload } => {
            unit.reload.in_place = Some(if *must_reload {
                InPlace::Reload
            } else {
                InPlace::Keep
            });
            unit.reload.is_marked |= must_reload;
            return;
        }
        Action::ReloadUnit => return unit.begin_reload(now),
        Action::RestartUnhealthy => {
            if let Some(check) = unit.file.health_check() {
                unit.health.begin_restart(check, now);
            }
            unit.seen.predates_start = true;
            Operation::RestartUnhealthy
        }
        Action::ExplainCrash(_) => {
            unit.launch.crash = Crash::Searching;
            return;
        }
        Action::Ask(_) | Action::Acquire(..) | Action::Release | Action::Note(_) => return,
    };
    unit.attempt.begin(operation, unit.goal.intent);
}
