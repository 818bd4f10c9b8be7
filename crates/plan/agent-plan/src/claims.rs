//! What a machine knows about its claims, and what a missing address means for its unit.
//!
//! A claim is the exclusive right of a machine to run a fenced unit or to have an `Address=`.
//!
//! When a unit with an address moves from m1 to m2, the attempts of m2 fail until m1 has released
//! the claim. That wait is *expected*, and is not shown in the unit's state. It becomes a *problem*
//! of the unit when the module `hold` finds that it lasts too long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{Assignment, DesiredState, UnitState};
use unitfile::UnitName;

use crate::claim::{Claim, Hold, Subject};
use crate::failure::{Failure, FailureKind};
use crate::time::Pauses;
use crate::wait::Wait;

/// The claims of a machine, by their names in the records. Each has one action at a time.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    pub(crate) held: BTreeMap<UnitName, Hold>,
    pub(crate) attempts: BTreeMap<UnitName, Attempt>,
    pub(crate) releasing: BTreeSet<UnitName>,
    /// For each unit that lacks an address, the reason.
    problems: BTreeMap<UnitName, Problem>,
}

/// The attempts to acquire a claim, until one succeeds.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) claim: Claim,
    /// The unit's assignment at the latest attempt. A change of it or of `claim` ends the pause.
    pub(crate) assignment: Option<Assignment>,
    /// The end of the pause before the next attempt; none while an attempt is in progress.
    pub(crate) retry_at: Option<Duration>,
    pub(crate) failure: Option<Failure>,
    failures: u32,
    /// Since when the unit has needed an address that another machine has.
    pub(crate) waiting_since: Option<Duration>,
    /// Whether the failure is a wait that is part of every move, and is not reported yet.
    pub(crate) is_expected: bool,
}

#[derive(Debug, PartialEq, Eq)]
struct Problem {
    failure: Failure,
    /// Whether the unit has `MoveOrder=start-first`.
    start_first: bool,
}

impl Attempt {
    /// A first attempt, which is due.
    pub(crate) fn new(claim: Claim) -> Attempt {
        Attempt {
            claim,
            assignment: None,
            retry_at: Some(Duration::ZERO),
            failure: None,
            failures: 0,
            waiting_since: None,
            is_expected: false,
        }
    }

    /// Whether another machine has the address.
    pub(crate) fn awaits_address(&self) -> bool {
        let wait = self.failure.as_ref().and_then(Failure::wait);
        matches!(wait, Some(Wait::Address(..)))
    }
}

impl Claims {
    /// Whether the claim is being acquired or released.
    pub(crate) fn is_changing(&self, name: &UnitName) -> bool {
        let attempt = self.attempts.get(name);
        self.releasing.contains(name) || attempt.is_some_and(|attempt| attempt.retry_at.is_none())
    }

    /// Whether the machine has a claim, and can rely on it.
    pub(crate) fn is_confirmed(&self, name: &UnitName) -> bool {
        let hold = self.held.get(name);
        hold.is_some_and(|hold| hold.confirmed.is_some())
    }

    /// Takes the result of an attempt. Returns whether a fenced unit has lost its claim, and must
    /// stop. Any other failure is tried again after a pause, as is that of a unit which `is_idle`:
    /// it is down, and waits for systemd to start it.
    pub(crate) fn acquired(
        &mut self,
        name: &UnitName,
        result: Result<(), Failure>,
        is_idle: bool,
        now: Duration,
    ) -> bool {
        let Some(mut attempt) = self.attempts.remove(name) else {
            return false;
        };
        let Err(failure) = result else {
            return false;
        };
        let is_refused = failure.wait().is_some() || failure.kind == FailureKind::Permanent;
        let is_for_fenced_unit = matches!(attempt.claim.subject, Subject::Unit(_));
        if is_refused && is_for_fenced_unit && !is_idle {
            return true;
        }
        attempt.retry_at = Some(now + Pauses::WAITING.after(attempt.failures));
        attempt.failures = attempt.failures.saturating_add(1);
        attempt.failure = Some(failure);
        // do not report a wait that has just begun: the next plan decides whether it lasts too long
        let has_just_begun = attempt.waiting_since.is_none();
        attempt.is_expected = attempt.awaits_address() && (attempt.is_expected || has_just_begun);
        self.attempts.insert(name.clone(), attempt);
        false
    }

    /// Ends the pause after an attempt, because the other machine has released the claim.
    pub(crate) fn retry(&mut self, name: &UnitName) {
        if let Some(attempt) = self.attempts.get_mut(name)
            && attempt.retry_at.is_some()
        {
            attempt.retry_at = Some(Duration::ZERO);
        }
    }

    /// Finds the units that lack an address. Adds a unit to `changed` if its problem has appeared,
    /// changed or ended.
    pub(crate) fn update_problems(&mut self, changed: &mut BTreeSet<UnitName>) {
        let unexpected = self
            .attempts
            .values()
            .filter(|attempt| !attempt.is_expected);
        let refused =
            unexpected.filter_map(|attempt| Some((&attempt.claim, attempt.failure.clone()?)));
        // the machine has these claims, but could not add their addresses to an interface
        let not_added = self.held.values().filter_map(|hold| {
            let failure = Failure::transient(hold.problem.as_ref()?);
            Some((hold.confirmed.as_ref()?, failure))
        });
        let mut problems = BTreeMap::new();
        for (claim, failure) in refused.chain(not_added) {
            if let Subject::Address { start_first, .. } = claim.subject
                && !self.releasing.contains(&claim.name)
            {
                problems.entry(claim.unit.clone()).or_insert(Problem {
                    failure,
                    start_first,
                });
            }
        }
        let units = problems.keys().chain(self.problems.keys());
        let differs = |unit: &&UnitName| problems.get(*unit) != self.problems.get(*unit);
        changed.extend(units.filter(differs).cloned());
        self.problems = problems;
    }

    /// Adds the reason why a unit lacks an address to a state that has no other problem.
    ///
    /// Usually the start waits for the address, which is published as `starting` with a `problem`.
    /// With `MoveOrder=start-first` the unit runs meanwhile, so the reason goes into `wait`.
    pub(crate) fn add_problem(&self, unit: &UnitName, state: &mut UnitState) {
        let Some(problem) = self.problems.get(unit).filter(|_| state.problem.is_empty()) else {
            return;
        };
        let text = &problem.failure.problem;
        match problem.failure.wait() {
            Some(_) if !problem.start_first => {
                state.problem.clone_from(text);
                state.starting = true;
                if !state.active_state().is_up() {
                    // as for every start that waits for another machine
                    state.current_state = DesiredState::Loaded;
                }
            }
            // the previous machine keeps the address until the unit runs here
            Some(Wait::Address(..)) => state.wait = format!("waiting, because {text}"),
            _ => state.problem.clone_from(text),
        }
    }
}
