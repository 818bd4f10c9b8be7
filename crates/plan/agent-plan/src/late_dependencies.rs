//! Starts a failed service again when a service in its `After=` has become ready after its start.
//!
//! systemd orders starts only on one machine, and without regard to health checks. The start is not
//! postponed instead: `After=` does not require the other service, which may never come.

use std::time::Duration;

use unitfile::{UnitName, UnitType};

use crate::inquiry::{Answer, Question};
use crate::intent::Basis;
use crate::plan::Note;
use crate::state::State;
use crate::unit::Unit;

/// Returns the services whose readiness would give a unit another start.
pub(crate) fn awaited(unit: &Unit, basis: Basis, now: Duration) -> impl Iterator<Item = &UnitName> {
    let is_own_start = unit.launch.own_start().is_some();
    let has_failed_early = is_own_start && unit.launch.is_recent(now) && unit.has_failed();
    let may_start = basis == Basis::Confirmed && unit.goal.intent.is_run();
    let spec = unit.spec();
    let spec = spec.filter(|spec| has_failed_early && may_start && !spec.kind.is_job());
    let after = spec.into_iter().flat_map(|spec| &spec.after);
    after.filter(|name| name.unit_type() == UnitType::Service)
}

/// Makes the starts due, once for each time at which a service has become ready.
pub(crate) fn start_again(state: &mut State, now: Duration) {
    let ready_since = |name: &UnitName| {
        let topic = (name.clone(), Question::ReadySince);
        match state.inquiries.answer(&topic)? {
            (Answer::ReadySince(time), _) => *time,
            _ => None,
        }
    };
    for (name, unit) in &mut state.units {
        let ready_times = awaited(unit, state.basis, now).filter_map(ready_since);
        let (Some(ready_at), Some(started_at)) = (ready_times.max(), unit.launch.own_start())
        else {
            continue;
        };
        // each time counts once, or a clock that is ahead on the other machine would cause a series
        // of starts
        let has_counted = unit
            .dependency_ready_at
            .is_some_and(|counted| ready_at <= counted);
        if ready_at >= started_at && !has_counted {
            unit.dependency_ready_at = Some(ready_at);
            unit.start_again(now);
            state.notes.push((name.clone(), Note::NotLaunched));
            state.changed.insert(name.clone());
        }
    }
}
