//! `/fleet/v2/cluster/backup`, `restore` and `recover`: the cluster's copies of its records.

use std::sync::Arc;

use api_types::v2::{
    BackupSummary, RecoverStatus, StoreRole, missed_ca_replacement, missed_new_members,
};
use axum::body::Body;
use axum::extract::State;
use futures_util::future::join_all;
use members::{ClusterHandle, StoreControl, StoreStatus};
use model::MachineId;

use super::responds;
use crate::Api;
use crate::error::ApiError;
use crate::response::{Binary, Json, NoContent};
use crate::uninterrupted::uninterrupted;

/// `GET /fleet/v2/cluster/backup` returns all records, including the CA's private key.
pub(crate) async fn backup(State(api): State<Arc<Api>>) -> Result<Binary, ApiError> {
    let backup = store(api.cluster()?)?
        .backup()
        .await
        .map_err(|error| failed("backing up the cluster's store", &error))?;
    Ok(Binary(backup))
}

/// `POST /fleet/v2/cluster/inspect-backup` describes a backup.
pub(crate) async fn inspect(
    State(api): State<Arc<Api>>,
    body: Body,
) -> Result<Json<BackupSummary>, ApiError> {
    let summary = store(api.cluster()?)?.inspect(body).await;
    Ok(Json::of(
        &summary.map_err(|error| failed("reading a backup", &error))?,
    ))
}

/// `POST /fleet/v2/cluster/restore` replaces all records with those of a backup.
pub(crate) async fn restore(
    State(api): State<Arc<Api>>,
    body: Body,
) -> Result<NoContent, ApiError> {
    uninterrupted(async move {
        let cluster = api.cluster()?;
        let restored = store(cluster)?.restore(body, cluster).await;
        restored.map_err(|error| failed("restoring a backup", &error))
    })
    .await?;
    Ok(NoContent)
}

/// `GET /fleet/v2/cluster/recover` describes what would be lost if this machine continued alone.
pub(crate) async fn recover_status(
    State(api): State<Arc<Api>>,
) -> Result<Json<RecoverStatus>, ApiError> {
    let cluster = api.cluster()?;
    Ok(Json::of(&check_recovery(cluster).await?))
}

/// `POST /fleet/v2/cluster/recover` continues with this machine alone as a new cluster.
pub(crate) async fn recover(State(api): State<Arc<Api>>) -> Result<NoContent, ApiError> {
    check_recovery(api.cluster()?).await?;
    uninterrupted(async move {
        let recovered = store(api.cluster()?)?.recover().await;
        recovered.map_err(|error| failed("recovering the cluster", &error))
    })
    .await?;
    Ok(NoContent)
}

fn store(cluster: &ClusterHandle) -> Result<&dyn StoreControl, ApiError> {
    cluster.store.as_deref().ok_or_else(|| {
        let servers = cluster.etcd_servers.join(", ");
        ApiError::conflict(format!(
            "the cluster's store is the etcd at {servers}: use \"etcdctl snapshot\""
        ))
    })
}

/// Describes what would be lost if this machine continued alone. Refuses it while the others can
/// continue, or have done so: there would be two clusters.
async fn check_recovery(cluster: &ClusterHandle) -> Result<RecoverStatus, ApiError> {
    let store = store(cluster)?;
    let status = store.status();
    if let Some(leader) = &status.leader {
        return Err(ApiError::conflict(format!(
            "the cluster works and needs no recovery: machine {leader} leads it. If that machine has only \
             just failed, try again in a few seconds"
        )));
    }
    if let Some(address) = cluster.identity.later_authority() {
        return Err(ApiError::conflict(missed_ca_replacement(&address)));
    }
    if let Some(address) = cluster.find_unlisted_cluster().await {
        return Err(ApiError::conflict(missed_new_members(&address)));
    }
    if !store.has_copy() {
        let name = |id: &MachineId| cluster.access_list.host(id).unwrap_or(id.to_string());
        let copies = Vec::from_iter(status.members.keys().map(name)).join(", ");
        return Err(ApiError::conflict(format!(
            "this machine has no copy of the cluster's store: run the command on one of {copies}. If all of \
             them are lost, use \"fleetctl cluster restore\" with a backup"
        )));
    }
    if let Some(cluster) = store.find_new_cluster().await {
        let address = cluster.address;
        return Err(ApiError::conflict(if cluster.is_open {
            format!("the cluster continues at {address}: this machine joins it by itself")
        } else {
            format!(
                "the cluster continues at {address}, and this machine was removed from it: run \"fleetctl cluster \
                 join\" here"
            )
        }));
    }
    if status.members.is_empty() {
        return Err(ApiError::conflict(
            "this machine's copy of the cluster's store has not arrived, so the recovered cluster would be empty: \
             run the command on another member. If all are lost, use \"fleetctl cluster restore\" with a backup",
        ));
    }
    let missing = missing_voters(cluster, &status).await;
    let voters = status
        .members
        .values()
        .filter(|member| member.role == StoreRole::Voter)
        .count();
    let present = voters - missing.len();
    // refuse while a majority responds, unless this machine was removed and has no vote any more
    if voters > 1 && present > voters / 2 && status.removed_by.is_none() {
        return Err(ApiError::conflict(format!(
            "{present} of {voters} voters respond, and elect a leader by themselves. If this machine was \
             removed, run \"fleetctl cluster join\" here. If voters are damaged, stop fleetd there first"
        )));
    }
    Ok(RecoverStatus {
        machine_id: cluster.machine.to_string(),
        without_leader_seconds: status.without_leader.as_secs(),
        missing,
    })
}

/// Returns the voters that accept no connection.
async fn missing_voters(cluster: &ClusterHandle, status: &StoreStatus) -> Vec<String> {
    let voters = status.members.iter().filter_map(|(id, member)| {
        (member.role == StoreRole::Voter && *id != cluster.machine).then_some(id)
    });
    let is_missing = async |id: &MachineId| (!responds(cluster, id).await).then(|| id.to_string());
    let missing = join_all(voters.map(is_missing)).await;
    missing.into_iter().flatten().collect()
}

fn failed(operation: &str, error: &anyhow::Error) -> ApiError {
    tracing::error!("API: {operation} failed: {error:#}");
    ApiError::conflict(format!("{operation} failed: {error:#}"))
}
