//! A plan while it is being made.
//!
//! The planner does no I/O. To learn a fact, such as whether another machine still runs a unit, it
//! plans an [`Action::Ask`], and a later plan finds the answer in the state. A *topic* is one
//! question about one unit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use unitfile::UnitName;

use crate::inquiry::{Answer, Question, Topic};
use crate::plan::{Action, Plan};
use crate::state::State;
use crate::wait::Wait;

/// A plan, and the questions on which it depends.
pub(crate) struct Draft<'a> {
    pub(super) state: &'a State,
    pub(super) now: Duration,
    /// Maps a job to its timer, if the timer counts its interval from a run of the job. Such a job
    /// must run once on each machine that it comes to.
    pub(super) interval_timers: BTreeMap<&'a UnitName, &'a UnitName>,
    pub(crate) plan: Plan,
    /// The questions whose answers the plan depends on.
    pub(crate) topics: BTreeSet<Topic>,
    /// The units that are prepared for a start.
    pub(crate) starts: BTreeSet<UnitName>,
    /// The units that must be out of names and endpoints.
    pub(crate) withdrawn: BTreeSet<UnitName>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(state: &'a State, now: Duration) -> Self {
        let interval_timers = state.units.iter().filter_map(|(name, timer)| {
            let spec = &timer.starting_version()?.spec;
            let is_waiting_for_run = spec.needs_first_run && timer.goal.intent.is_run();
            let job = spec.kind.activated_unit()?;
            is_waiting_for_run.then_some((job, name))
        });
        Draft {
            interval_timers: interval_timers.collect(),
            state,
            now,
            plan: Plan::default(),
            topics: BTreeSet::new(),
            starts: BTreeSet::new(),
            withdrawn: BTreeSet::new(),
        }
    }

    pub(super) fn act(&mut self, name: &UnitName, action: Action) {
        self.plan.actions.push((name.clone(), action));
    }

    /// Whether the plan begins an operation on the unit.
    pub(super) fn changes(&self, name: &UnitName) -> bool {
        let mut actions = self.plan.actions.iter().filter(|(unit, _)| unit == name);
        actions.any(|(_, action)| {
            use Action::{Ask, ExplainCrash, Note, ReloadUnit};
            !matches!(action, Ask(_) | ExplainCrash(_) | Note(_) | ReloadUnit)
        })
    }

    pub(super) fn wait(&mut self, name: &UnitName, wait: Wait) {
        self.plan.waits.insert(name.clone(), wait);
    }

    /// Whether a time has come. If not, the next plan is made then.
    pub(super) fn has_come(&mut self, time: Duration) -> bool {
        self.plan.has_come(time, self.now)
    }

    /// Returns the latest answer to a question, and since when it has been the same. Asks if that is
    /// due.
    pub(super) fn ask(
        &mut self,
        name: &UnitName,
        question: Question,
    ) -> Option<&'a (Answer, Duration)> {
        let (topic, inquiries) = ((name.clone(), question), &self.state.inquiries);
        let is_new_in_plan = self.topics.insert(topic.clone());
        if is_new_in_plan
            && let Some(due_at) = inquiries.due_at(&topic)
            && self.has_come(due_at)
        {
            self.act(name, Action::Ask(question));
        }
        inquiries.answer(&topic)
    }
}
