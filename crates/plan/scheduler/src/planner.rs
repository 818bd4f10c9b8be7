//! Runs the stages of the scheduler, and keeps a cache from one plan to the next.
//!
//! A *pass* makes one plan. It decides which units stay (`retain`), places pending units, moves
//! running units (`disrupt`), and holds back the restarts that must wait for the disruption budget.

use model::ChangeSet;
use model::Cluster;
use model::pending_reason;
use unitfile::UnitName;

use crate::cache::Cache;
use crate::explain::refusals;
use crate::retain::next_deadline;
use crate::{Plan, PlanContext};

/// Makes plans for a changing cluster. The work for a plan depends on how much has changed since
/// the previous plan.
///
/// A planner assumes that its plans are carried out. Where they are not, the records show it, and the
/// next plan corrects it.
#[derive(Default)]
pub struct Planner {
    cache: Cache,
    /// Whether evictions and restarts skip the wait for the disruption budget, so that one plan
    /// shows the final state, as a simulation needs.
    pub(crate) ignores_budget: bool,
}

impl Planner {
    /// What should change in `cluster`. `changes` are the records that changed since the previous
    /// plan. The result is the same as that of [`plan`](crate::plan()).
    pub fn plan(&mut self, cluster: &Cluster, changes: &ChangeSet, context: &PlanContext) -> Plan {
        let mut pass = self.cache.start(cluster, changes, context);
        pass.ignores_budget = self.ignores_budget;
        pass.retain();
        pass.place_pending();
        pass.disrupt();
        pass.admit_restarts();
        let planned_changes = pass.diff(cluster);
        let replan_at = next_deadline(pass.snapshot, &pass.placements);
        let replan_at = replan_at.into_iter().chain(pass.turns.next_limit()).min();
        let waits = pass
            .waits
            .values()
            .map(|(_, wait)| wait.to_string())
            .collect();
        let mass_failure = pass.snapshot.departures.mass_failure;
        let outcome = pass.finish();
        Plan {
            changes: planned_changes,
            pending: self.cache.finish(outcome),
            replan_at,
            mass_failure,
            waits,
        }
    }

    /// Why a unit that is pending in the latest plan fits no machine, in one line.
    pub fn why_pending(&self, unit: &UnitName) -> String {
        let view = self.cache.view();
        let machines = view.snapshot.machines.members().count();
        pending_reason(&refusals(view, unit), machines)
    }
}
