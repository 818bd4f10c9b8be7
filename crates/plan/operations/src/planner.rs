//! The planner that the leader runs: from the records to the next writes of all operations.

use std::time::Duration;

use model::operation::Write;
use model::{ChangeSet, Cluster};
use scheduler::PlanContext;

use crate::deployment::{DeploymentPlanner, withdrawn_credentials};
use crate::maintenance::MaintenancePlanner;
use crate::observe::{Memory, Observer};
use crate::operation;
use crate::rollout::RolloutPlanner;

/// Plans the operations of one leader's term.
#[derive(Debug, Default)]
pub struct Planner {
    maintenance: MaintenancePlanner,
    deployments: DeploymentPlanner,
    rollouts: RolloutPlanner,
    memory: Memory,
}

/// A part of the leader's round. Each is written before the next is planned, so that the
/// disruption budget sees every stop that it has allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Replaces the round after the records were restored: that must move, stop and destroy no unit.
    Abandon,
    /// Reboots and returning units. It comes before the scheduler; the others follow it.
    Machines,
    /// Deployments.
    Sets,
    /// Rollouts.
    Services,
    /// The steps of all other operations, and the outcomes of all.
    Steps,
}

/// What to write now, and when to plan again.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The writes, in their order.
    pub writes: Vec<Write>,
    /// When to plan again even if no record changes.
    pub replan_at: Option<Duration>,
}

impl Planner {
    /// Plans a stage. `changes` are the records that changed since the scheduler's previous plan.
    /// `can_lose_machine` tells whether the store stays writable while any one machine reboots.
    pub fn plan(
        &mut self,
        stage: Stage,
        cluster: &Cluster,
        changes: &ChangeSet,
        context: &PlanContext,
        can_lose_machine: &dyn Fn() -> bool,
    ) -> Plan {
        let mut writes = match stage {
            Stage::Abandon => operation::abandon(cluster, context.now),
            // create missing operations in every stage, since the first step of a request may be
            // its last
            _ => operation::begin(cluster, context.now),
        };
        let replan_at = match stage {
            Stage::Abandon => {
                writes.extend(self.maintenance.abandon(cluster, context).map(Write::from));
                None
            }
            Stage::Machines => {
                let edit = self
                    .maintenance
                    .plan(cluster, changes, context, can_lose_machine);
                writes.extend(edit.map(Write::from));
                None
            }
            Stage::Sets => {
                let plan = self.deployments.plan(cluster, context);
                writes.extend(plan.abandoned.into_iter().map(Write::Discard));
                writes.extend(
                    plan.steps
                        .into_iter()
                        .map(|step| Write::Deployment(step.into())),
                );
                plan.replan_at
            }
            Stage::Services => {
                let plan = self.rollouts.plan(cluster, context);
                for step in plan.steps {
                    let withdrawal = withdrawn_credentials(cluster, &step);
                    writes.push(Write::Rollout(step.into(), withdrawal));
                }
                writes.extend(plan.stand_ins.into_iter().map(Write::from));
                plan.replan_at
            }
            Stage::Steps => {
                let mut observer = Observer::new(cluster, context, &mut self.memory);
                writes.extend(operation::advance(&mut observer));
                observer.finish()
            }
        };
        Plan { writes, replan_at }
    }
}
