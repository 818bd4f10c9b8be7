//! Why the units of this machine do not have their addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use address::AddressFiles;
use agent_plan::{Failure, Wait};
use model::{DesiredState, UnitState};
use tokio::sync::mpsc::UnboundedSender;
use unitfile::UnitName;

use super::NeededAddress;
use crate::task_result::TaskResult;

/// The problem of each address that has one.
#[derive(Debug)]
pub(crate) struct Problems {
    files: AddressFiles,
    known: Mutex<BTreeMap<IpAddr, Problem>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Problem {
    unit: UnitName,
    text: String,
    effect: Effect,
    /// Whether it is what the service of the address has reported.
    is_from_service: bool,
}

/// What a missing address means for its unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Failed,
    /// The unit counts as starting.
    DelayedStart,
    /// With start-first, the previous machine keeps the address until the unit runs here.
    Handover,
}

impl Problems {
    pub(super) fn new(files: AddressFiles) -> Self {
        let known = Mutex::default();
        Problems { files, known }
    }

    /// Adds the problem of a unit's first address that has one to the unit's state.
    pub(crate) fn add_to(&self, unit: &UnitName, state: &mut UnitState) {
        // systemd starts the unit as soon as the service has solved its problem, before the next check
        let applies = |(ip, problem): &(&IpAddr, &Problem)| {
            let is_solved =
                || problem.is_from_service && self.files.report(**ip).problem.is_empty();
            problem.unit == *unit && !is_solved()
        };
        let known = self.lock();
        let Some((_, problem)) = known.iter().find(applies) else {
            return;
        };
        match problem.effect {
            Effect::Failed => state.problem.clone_from(&problem.text),
            Effect::Handover => state.wait = format!("waiting, because {}", problem.text),
            Effect::DelayedStart => {
                state.problem.clone_from(&problem.text);
                state.starting = true;
                if !state.active_state().is_up() {
                    // as for every start that waits for another machine
                    state.current_state = DesiredState::Loaded;
                }
            }
        }
    }

    pub(super) fn set(
        &self,
        needed: &NeededAddress,
        failure: Failure,
        results: &UnboundedSender<TaskResult>,
    ) {
        let (unit, ip) = (&needed.unit, needed.address.ip());
        let problem = Problem {
            unit: unit.clone(),
            is_from_service: self.files.report(ip).problem == failure.problem,
            effect: match failure.wait() {
                Some(_) if !needed.start_first => Effect::DelayedStart,
                Some(Wait::Address(..)) => Effect::Handover,
                _ => Effect::Failed,
            },
            text: failure.problem,
        };
        let previous = self.lock().insert(ip, problem.clone());
        if previous.as_ref() != Some(&problem) {
            tracing::warn!(%unit, %ip, problem = problem.text, "the unit does not have its address");
            publish(previous.into_iter().chain([problem]), results);
        }
    }

    pub(super) fn clear(&self, ip: IpAddr, results: &UnboundedSender<TaskResult>) {
        publish(self.lock().remove(&ip), results);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Problem>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes the reconciler publish the states of the units whose problems have changed.
fn publish(changed: impl IntoIterator<Item = Problem>, results: &UnboundedSender<TaskResult>) {
    for problem in changed {
        // the reconciler may have ended
        let _ = results.send(TaskResult::AddressesChecked(problem.unit));
    }
}
