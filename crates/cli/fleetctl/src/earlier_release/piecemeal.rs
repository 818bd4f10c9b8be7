//! Applies a directory in separate requests. This is the fallback if the cluster does not support
//! deployments, or refuses this one as too large.
//!
//! fleetctl rebuilds the cluster's state from the API, plans with the same code as a server does,
//! and makes the changes itself.

mod changes;

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Context;
use api_types::v2::{self, ApplyRequest, Deployment, DeploymentUnit, UnitSummary};
use api_types::warning::plain_verdict;
use client::{Client, ClientError};
use deployment_plan::Origin;
use model::deployment::{Action, CredentialAction};
use model::volume::{VolumeChange, VolumeRecord};
use model::{Cluster, FileRecord, MachineId, RecordChange, UnitRecord};
use terminal::output;
use unit_directory::{KnownCredentials, Plan, Refusal, UnitDirectory};
use unitfile::{Hash, UnitName};

pub(super) use self::changes::{Put, make_changes};
use crate::args::Blocking;
use crate::deployment::{credentials, print_plan, warn_of_overrides};

/// A directory with what the API tells about the cluster.
pub(crate) struct Comparison<'a> {
    client: &'a Client,
    /// Why the cluster does not plan the directory.
    cause: String,
    set: &'a str,
    request: &'a ApplyRequest,
    directory: UnitDirectory,
    cluster: Cluster,
    credentials: KnownCredentials,
}

impl<'a> Comparison<'a> {
    pub(crate) async fn new(
        client: &'a Client,
        set: &'a str,
        request: &'a ApplyRequest,
        cause: String,
    ) -> anyhow::Result<Self> {
        let directory = UnitDirectory::from_request(&request.files)?;
        let cluster = read_cluster(client).await;
        let cluster = cluster.context("Error retrieving list of units")?;
        let latest = client.credentials().await;
        let latest = latest.context("Error retrieving the credentials")?;
        let mut comparison = Comparison {
            client,
            cause,
            set,
            request,
            directory,
            cluster,
            credentials: KnownCredentials::new(latest),
        };
        let dry_run = true;
        let compared = comparison.find_versions(dry_run).await;
        compared.context("Error comparing the credentials")?;
        Ok(comparison)
    }

    /// Asks the cluster for the versions of the directory's credentials. Without `dry_run`, the
    /// cluster also stores their values.
    async fn find_versions(&mut self, dry_run: bool) -> Result<(), ClientError> {
        let values = self.directory.credentials.iter();
        let values: Vec<(&str, &[u8])> = values.map(|(name, value)| (&**name, &**value)).collect();
        let changes = self
            .client
            .set_credentials(&values, self.set, dry_run)
            .await?;
        let names = values.iter().map(|(name, _)| (*name).to_owned());
        let versions = names.zip(changes.into_iter().map(|change| change.version));
        self.credentials.versions = Some(
            versions
                .filter(|(_, version)| !version.is_empty())
                .collect(),
        );
        Ok(())
    }

    fn plan(&mut self) -> Result<Plan, Refusal> {
        let plan = Plan::apply(
            self.set,
            &mut self.directory,
            self.request,
            Origin::default(),
            &self.cluster,
            &self.credentials,
        )?;
        plain_verdict(&plan.findings).map_err(Refusal::new)?;
        Ok(plan)
    }

    /// Returns what the directory would change.
    pub(crate) fn preview(&mut self) -> Result<v2::Plan, Refusal> {
        let mut described = self.plan()?.describe(&self.cluster);
        described.without_deployment(&self.cause);
        // no deployment is recorded, so the plan has neither a number nor a state
        described.deployment.number = 0;
        described.deployment.state = Default::default();
        Ok(described)
    }

    /// Makes the changes of a preview. Returns whether all have succeeded;
    /// failures of units have been reported.
    pub(crate) async fn apply(
        mut self,
        described: &v2::Plan,
        blocking: &Blocking,
    ) -> anyhow::Result<bool> {
        let client = self.client;
        print_plan(client, described).await?;
        terminal::warnings::apply_cluster_policy(client).await;
        let deployment = &described.deployment;
        let new = credentials(deployment, CredentialAction::Set);
        if !new.is_empty() {
            let dry_run = false;
            let stored = self.find_versions(dry_run).await;
            stored.context("Unable to set the credentials")?;
            for name in new {
                output::print(&format!("Credential {name} set"));
            }
        }
        // plan again, so that the unit files name the versions that were just stored
        let plan = self.plan()?;
        let (mut puts, mut removals) = (Vec::new(), Vec::new());
        for unit in plan.deployment.content.units.iter() {
            if unit.action.is_removal() {
                removals.push(unit.name.clone());
            } else if unit.action.is_change() {
                let file = plan.deployment.files.get(&unit.hash).map(|file| &**file);
                puts.push(Put {
                    name: unit.name.clone(),
                    file: file.filter(|_| unit.has_new_version()).cloned(),
                    state: unit.desired(),
                    is_retry: unit.action == Action::Retry,
                    set: if unit.outside { "" } else { self.set }.to_owned(),
                    started_by: plan.started_by.get(&unit.name).cloned(),
                });
            }
        }
        let mut succeeded = make_changes(client, &puts, &removals, blocking).await?;
        if succeeded && !blocking.no_block {
            succeeded = others_have_survived(client, deployment).await?;
        }
        warn_of_overrides(client, deployment).await;
        if succeeded {
            for name in credentials(deployment, CredentialAction::Delete) {
                delete_credential(client, &name).await?;
            }
        }
        Ok(succeeded)
    }
}

/// The units of the cluster, as far as a plan depends on them.
async fn read_cluster(client: &Client) -> Result<Cluster, ClientError> {
    let summaries = client.unit_summaries().await?;
    let mut files = client.unit_files().await?;
    let mut cluster = Cluster::default();
    for unit in &summaries {
        let (Ok(name), Ok(hash)) = (UnitName::parse(&unit.name), unit.hash.parse()) else {
            continue;
        };
        // give a unit in a rollout a hash that no unit file has, so that the plan submits it again
        let hash = match unit.next_hash.as_str() {
            "" => hash,
            next => Hash::of(next),
        };
        if let Some(file) = files.remove(&name).map(Arc::new) {
            let record = FileRecord { file, revision: 0 };
            cluster.apply(RecordChange::File(hash, Some(record)));
        }
        let record = UnitRecord {
            set: (!unit.set.is_empty()).then(|| unit.set.as_str().into()),
            ..UnitRecord::new(hash, unit.desired_state.known().unwrap_or_default())
        };
        cluster.apply(RecordChange::Unit(name.clone(), Some(record)));
        let target = MachineId::parse(&unit.machine_id).ok();
        cluster.apply(RecordChange::Target(name.clone(), target.clone()));
        // the state of a unit without a machine of its own is kept under a made-up machine
        if let Some(machine) = target.or_else(|| MachineId::parse("global").ok())
            && let Some(state) = summarized_state(unit, hash)
        {
            cluster.apply(RecordChange::UnitState(name, machine, Some(state)));
        }
    }
    let has_volumes = |unit: &model::Unit| {
        unit.requirements
            .iter()
            .any(|requirements| requirements.managed_volumes().is_some())
    };
    if cluster.units.values().any(has_volumes) {
        add_volumes(client, &mut cluster).await?;
    }
    Ok(cluster)
}

/// Adds a minimal record for each managed volume with a holder. A plan backs up only such volumes.
async fn add_volumes(client: &Client, cluster: &mut Cluster) -> Result<(), ClientError> {
    let volumes = client.volumes().await?.volumes;
    for volume in volumes.iter().filter(|volume| volume.is_managed()) {
        if let (Ok(name), Ok(holder)) = (volume.name.parse(), volume.machine_id.parse()) {
            let record = VolumeRecord::new(holder, 0, 1);
            cluster
                .volumes
                .apply(VolumeChange::Volume(name, Some(record)));
        }
    }
    Ok(())
}

/// A record that stands for the states of a unit on all its machines.
fn summarized_state(unit: &UnitSummary, hash: Hash) -> Option<model::UnitState> {
    let (active, sub) = match unit {
        UnitSummary { failed: true, .. } => ("failed", "failed"),
        UnitSummary { down: true, .. } => ("activating", "auto-restart"),
        UnitSummary { running: true, .. } => ("active", "running"),
        _ => return None,
    };
    let record = serde_json::json!({
        "load": "loaded", "active": active, "sub": sub, "hash": hash, "current": unit.desired_state,
    });
    serde_json::from_value(record).ok()
}

/// Deletes a credential, unless a unit still uses it.
async fn delete_credential(client: &Client, name: &str) -> anyhow::Result<()> {
    match client.delete_credential(name).await {
        Ok(()) => output::print(&format!("Credential {name} deleted")),
        Err(ClientError::Api { code: 409, message }) => {
            output::eprint(&format!("Credential {name} stays: {message}"));
        }
        Err(error) => return Err(error).context(format!("Unable to delete {name}")),
    }
    Ok(())
}

/// Reports the unchanged units of the set that have failed, and returns whether there are none.
/// They are at risk because they restart with the changed units that they depend on.
async fn others_have_survived(client: &Client, deployment: &Deployment) -> anyhow::Result<bool> {
    let is_new = |unit: &DeploymentUnit| unit.action == Action::Add;
    if deployment.unchanged == 0 || deployment.units.iter().all(is_new) {
        return Ok(true);
    }
    let units = client.unit_summaries().await;
    let units = units.context("Error retrieving list of units")?;
    let planned: BTreeSet<&String> = deployment.units.iter().map(|unit| &unit.name).collect();
    let has_failed = |unit: &&UnitSummary| {
        unit.set == deployment.set && unit.down && unit.failed && !planned.contains(&unit.name)
    };
    let failed: Vec<&UnitSummary> = units.iter().filter(has_failed).collect();
    for UnitSummary { name, .. } in &failed {
        output::eprint(&format!(
            "Unit {name} has failed during the update; see \"fleetctl why {name}\""
        ));
    }
    Ok(failed.is_empty())
}
