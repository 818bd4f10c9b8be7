//! Decides what happens to machines that go down and come back.
//!
//! | file | question |
//! |---|---|
//! | `displaced` | Which units return to their machine, and when? |
//! | `reboot` | What is the next step of `fleetctl reboot`? |
//! | `reboot_job` | What runs on a machine to reboot it? |
//!
//! The planner places no unit. It writes cordons, requests to move units and a job, as an operator
//! would, and the scheduler does the rest. It runs before the scheduler, so that it sees the units of a
//! machine before they leave, and a unit that returns does not start elsewhere first.

mod displaced;
mod reboot;
mod reboot_job;

use model::operation::Edit;
use model::{ChangeSet, Cluster};

use displaced::Returns;
use scheduler::PlanContext;

/// Plans the maintenance of one leader's term.
#[derive(Debug, Default)]
pub struct MaintenancePlanner {
    returns: Returns,
}

impl MaintenancePlanner {
    /// Returns what to write now; afterwards there may be a further step. `changes` are the records
    /// that changed since the scheduler's previous plan. `can_lose_machine` tells whether the store
    /// stays writable while any one machine reboots.
    pub fn plan(
        &mut self,
        cluster: &Cluster,
        changes: &ChangeSet,
        context: &PlanContext,
        can_lose_machine: &dyn Fn() -> bool,
    ) -> Option<Edit> {
        let step = self.returns.plan(cluster, changes, context.now);
        step.or_else(|| reboot::plan(cluster, context, can_lose_machine))
    }

    /// Ends the maintenance that restored records describe: a restore must reboot no machine and move no
    /// unit. Afterwards there may be a further step.
    pub fn abandon(&mut self, cluster: &Cluster, context: &PlanContext) -> Option<Edit> {
        self.returns = Returns::default();
        displaced::forget(cluster).or_else(|| reboot::abandon(cluster, context))
    }
}
