//! Which version of a job is due. A migration is never skipped, and an old one never runs on a new
//! schema.

use model::deployment::{DeployedUnit, Deployment, SetRecord};
use model::{Cluster, DesiredState, Kind, Phase, Unit};
use unitfile::Hash;

/// The new version of a job that a failed deployment has withdrawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WithdrawnJob {
    /// The version.
    pub hash: Hash,
    /// The number of the deployment.
    pub deployment: u64,
}

/// Returns the version of a job that its latest deployment has rolled back after a failure.
///
/// If v2 of `migrate.service` has failed, the unit has the file of v1 again. An operator who runs
/// the job again means v2.
pub fn withdrawn_job(cluster: &Cluster, unit: &Unit) -> Option<WithdrawnJob> {
    let set = cluster.sets.get(unit.set.as_ref()?)?;
    let (deployment, planned) = set.deployments.iter().find_map(|deployment| {
        let planned = unit_of(cluster, deployment, unit)?;
        (planned.action != model::deployment::Action::Keep).then_some((deployment, planned))
    })?;
    let file = &cluster.files.get(&planned.hash)?.file;
    let is_withdrawn = !deployment.failures.is_empty()
        && is_run(&planned)
        && planned
            .before
            .is_some_and(|before| before.hash == unit.hash)
        && planned.hash != unit.hash
        && unit.desired != DesiredState::Launched
        && Kind::of(&unit.name, file) == Kind::Job { remains: false };
    is_withdrawn.then_some(WithdrawnJob {
        hash: planned.hash,
        deployment: deployment.number,
    })
}

/// Whether a return to `target` must run a job: `target` was to run it, and no deployment from
/// `target` on has both run it and succeeded.
pub(crate) fn is_due(cluster: &Cluster, set: &SetRecord, target: &Deployment, job: &Unit) -> bool {
    let runs_job = |deployment: &Deployment| {
        unit_of(cluster, deployment, job).is_some_and(|planned| is_run(&planned))
    };
    let since = set.deployments.iter();
    let mut since = since.filter(|deployment| deployment.number >= target.number);
    runs_job(target)
        && !since.any(|deployment| deployment.phase == Phase::Succeeded && runs_job(deployment))
}

fn unit_of(cluster: &Cluster, deployment: &Deployment, unit: &Unit) -> Option<DeployedUnit> {
    let content = cluster.deployment_content(deployment)?;
    content.unit(unit.name.as_str()).cloned()
}

fn is_run(job: &DeployedUnit) -> bool {
    job.action.is_change() && job.state == DesiredState::Launched
}
