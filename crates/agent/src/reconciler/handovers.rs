//! Keeps units running until another machine has started them (`MoveOrder=start-first`).

use std::collections::{BTreeMap, BTreeSet};

use fleet::MachineId;
use fleet::handover::HandoverState;
use registry::{Registry, ScheduleWatch};
use tokio::time::Instant;
use unitfile::UnitName;

use super::FAR_FUTURE;
use super::tasks::Tasks;
use crate::handover::{CHECK_INTERVAL, handover_states};
use crate::task_result::TaskResult;
use crate::unit::ManagedUnits;
use crate::unit_files::UnitFiles;

/// The units that run here and must move to another machine, starting there first.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// They run on until the other machine has started them.
    waiting: BTreeSet<UnitName>,
    /// They can be stopped.
    complete: BTreeSet<UnitName>,
    /// When to check the other machines; none while a check is in progress.
    next_check: Option<Instant>,
}

impl Handovers {
    pub(super) fn next_check(&self) -> Instant {
        let next_check = self.next_check.filter(|_| !self.waiting.is_empty());
        next_check.unwrap_or_else(|| Instant::now() + FAR_FUTURE)
    }

    /// Whether a unit must run on until another machine has started it.
    pub(super) fn is_waiting(&self, name: &UnitName) -> bool {
        self.waiting.contains(name)
    }

    fn contains(&self, name: &UnitName) -> bool {
        self.waiting.contains(name) || self.complete.contains(name)
    }

    /// Sets the units that must move, starting on the other machine first.
    fn set_moving(&mut self, moving: &BTreeSet<UnitName>) {
        let now = Instant::now();
        self.complete.retain(|name| moving.contains(name));
        self.waiting.retain(|name| moving.contains(name));
        for name in moving.difference(&self.complete) {
            if self.waiting.insert(name.clone()) {
                tracing::info!(unit = %name, "unit runs on until another machine has started it");
                self.next_check.get_or_insert(now);
            }
        }
    }

    /// Records the progress on other machines. It is unknown while etcd does not answer.
    pub(super) fn update(&mut self, states: &BTreeMap<UnitName, HandoverState>) {
        self.next_check = Some(Instant::now() + CHECK_INTERVAL);
        let is_complete = |name: &UnitName| states.get(name) == Some(&HandoverState::Complete);
        let (complete, waiting) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition::<BTreeSet<_>, _>(is_complete);
        for name in &complete {
            tracing::info!(unit = %name, "handover complete");
        }
        self.complete.extend(complete);
        self.waiting = waiting;
    }

    /// Finds the units that must move to another machine and start there first. There are none
    /// without a confirmed schedule.
    pub(super) fn follow(
        &mut self,
        units: &ManagedUnits,
        schedule: Option<&ScheduleWatch>,
        files: &UnitFiles,
    ) {
        let must_move = |name: &&UnitName| {
            let unit = units.get(*name);
            unit.is_some_and(|unit| unit.phase.is_launched() && unit.is_up())
                && (self.contains(name) || files.requirements(name).start_first)
        };
        let removed = schedule.iter().flat_map(|it| it.removals.keys());
        self.set_moving(&removed.filter(must_move).cloned().collect());
    }

    /// Asks in the background how the units fare on other machines.
    pub(super) fn check(&mut self, machine: MachineId, registry: &Registry, tasks: &mut Tasks) {
        self.next_check = None;
        let names = self.waiting.iter().cloned().collect();
        let (registry, results) = (registry.clone(), tasks.sender());
        tasks.spawn(async move {
            let states = handover_states(&registry, &machine, names).await;
            drop(results.send(TaskResult::HandoversChecked(states)));
        });
    }
}
