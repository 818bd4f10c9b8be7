//! Carries out deployments: decides which services of a set change next, and which are rolled back.
//!
//! As in the rest of the scheduler, each call of [`DeploymentPlanner::plan`] compares the complete
//! records, so that a new leader continues where the previous one was interrupted.
//!
//! The states of a deployment, and below them the states of each of its groups:
//!
//! ```text
//! Preparing ─► Running ─► Pruning ─► Succeeded, Failed
//!               ▲   ▼
//!               Paused
//!
//! a group:  Waiting ─► TakingOver ─► Starting ─► Checking ─► Succeeded
//!              │           ▲                      │ │ │          │ a tied group fails
//!              │           └── second attempt ────┘ │ └─► Withdrawing ─► Withdrawn
//!              └─► Skipped                          └─► Failed
//! ```
//!
//! A group is a service, or several that change at the same time; see [`model::deployment`]. Running
//! units get their versions in rollouts. The others are written at once, and judged like the targets
//! of a rollout.
//!
//! | file | decides |
//! |---|---|
//! | `run` | the phases, and the outcome |
//! | `data` | when the set has stopped for a restore, and when a backup or a restore has failed |
//! | `layout` | which units belong to a group, and which are loaded in advance |
//! | `forward` | when a group begins, and when it has succeeded |
//! | `dormant` | which groups need no check, because nothing about them has changed |
//! | `hurry` | which groups begin early, because their server has a new password |
//! | `canary` | what changes before a pause, and how it continues |
//! | `handover` | which instance of a renamed template is replaced next |
//! | `withdraw` | what a failure withdraws, and how it returns |
//! | `cancel` | what a cancellation rolls back |
//! | `prune` | when units and credentials are removed |
//! | `converge` | which records and rollouts bring units to a version |
//! | `credentials` | which values a failed rollout withdraws outside of deployments |

mod canary;
mod cancel;
mod converge;
mod credentials;
mod data;
mod dormant;
mod forward;
mod handover;
mod hurry;
mod layout;
mod prune;
mod run;
mod withdraw;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::Cluster;
use model::deployment::DeploymentStep;

use crate::observe::{Memory, Observer};
use dormant::Dormant;
use layout::Layout;
use run::Run;
use scheduler::PlanContext;

pub use credentials::withdrawn_credentials;
pub use run::cancel_deployment;

/// How long the content of a deployment may exist until the record of a set names it.
const RECORDING_LIMIT: Duration = Duration::from_secs(600);

/// Plans the steps of all deployments.
#[derive(Debug, Default)]
pub struct DeploymentPlanner {
    /// The contents of the deployments in progress, by id.
    layouts: BTreeMap<Arc<str>, (Layout, Dormant)>,
    /// The records of the previous plan.
    previous: Cluster,
    memory: Memory,
    /// Since when each content has belonged to no set.
    unrecorded: BTreeMap<Arc<str>, Duration>,
}

/// What to write now, and when to plan again.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DeploymentPlan {
    /// At most one step for each set. The scheduler must see their writes before the next plan.
    pub steps: Vec<DeploymentStep>,
    /// The ids of contents to delete: their fleetd has ended before it could record the deployment.
    pub abandoned: Vec<Arc<str>>,
    /// When to plan again even if no record changes.
    pub replan_at: Option<Duration>,
}

impl DeploymentPlanner {
    /// Plans the next steps.
    pub fn plan(&mut self, cluster: &Cluster, context: &PlanContext) -> DeploymentPlan {
        let previous = std::mem::replace(&mut self.previous, cluster.clone());
        let mut known = std::mem::take(&mut self.layouts);
        let mut observer = Observer::new(cluster, context, &mut self.memory);
        let sets = cluster.sets.iter();
        let active =
            Vec::from_iter(sets.filter_map(|(set, record)| Some((set, record, record.active()?))));
        let has_dormant = known.values().any(|(_, dormant)| !dormant.is_empty());
        let changed = has_dormant
            .then(|| dormant::changed_names(&previous, cluster))
            .flatten();
        for (_, _, deployment) in &active {
            if let Some((layout, mut dormant)) = known.remove(&deployment.id) {
                dormant.wake(&mut observer, (deployment, &layout), changed.as_ref());
                self.layouts
                    .insert(Arc::clone(&deployment.id), (layout, dormant));
            }
        }
        for (_, dormant) in known.into_values() {
            dormant.wake_all(&mut observer);
        }
        let mut steps = Vec::new();
        for (set, record, deployment) in active {
            let new = || Some((Layout::new(cluster, deployment)?, Dormant::default()));
            let Some((layout, mut dormant)) = self.layouts.remove(&deployment.id).or_else(new)
            else {
                let reason = "the cluster's store has lost a part of it";
                steps.extend(cancel_deployment(set, record, reason, context.now));
                continue;
            };
            steps.extend(
                Run::new(set, deployment, &layout, &mut dormant, &mut observer).step(record),
            );
            self.layouts
                .insert(Arc::clone(&deployment.id), (layout, dormant));
        }
        let dormant = self
            .layouts
            .values()
            .filter_map(|(_, dormant)| dormant.next_limit());
        DeploymentPlan {
            steps,
            replan_at: dormant.chain(observer.finish()).min(),
            abandoned: self.abandoned(cluster, context.now),
        }
    }

    fn abandoned(&mut self, cluster: &Cluster, now: Duration) -> Vec<Arc<str>> {
        let parts = cluster.deployment_parts.iter();
        let mut ids: BTreeSet<&Arc<str>> = parts.map(|((id, _), _)| id).collect();
        for deployment in cluster.sets.values().flat_map(|set| &set.deployments) {
            ids.remove(&deployment.id);
        }
        let since = |id: &Arc<str>| (Arc::clone(id), *self.unrecorded.get(id).unwrap_or(&now));
        self.unrecorded = ids.into_iter().map(since).collect();
        let unrecorded = self.unrecorded.iter();
        unrecorded
            .filter(|(_, since)| now.saturating_sub(**since) >= RECORDING_LIMIT)
            .map(|(id, _)| Arc::clone(id))
            .collect()
    }
}
