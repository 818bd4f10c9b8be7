//! The members: `GET /fleet/v2/cluster/access-list` and `DELETE /fleet/v2/cluster/members/ID`.

use std::sync::Arc;
use std::time::Duration;

use admission::{Change, Edit};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use members::{ClusterHandle, CurrentAccessList};
use model::MachineId;
use records::RecordKind;
use tokio::time::{Instant, sleep};

use super::responds;
use crate::Api;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::query::{Query, param};
use crate::response::{Json, NoContent, Opaque};

/// Maximum time until a removed machine is lost. Its lease may be valid for some time.
const LOSS_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between checks whether it is lost.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// `GET /fleet/v2/cluster/access-list`: the accepted certificates, for other members whose list is
/// outdated. Works without a leader.
pub(crate) async fn access_list(State(api): State<Arc<Api>>) -> Result<Json<Opaque>, ApiError> {
    Ok(Json::of(&api.cluster()?.access_list.to_saved()).opaque())
}

/// `DELETE /fleet/v2/cluster/members/ID` removes a machine from the cluster.
///
/// Revokes the machine's certificate, which closes its connections, and removes its copy from the
/// store. If the machine is lost, its units no longer wait for it. Its cordon ends, and
/// a reboot does not wait for it.
///
/// A machine that is registered and responds is removed only with `force=1`: its units go on there
/// while they start on other machines. One that does not respond is removed at once, and its units
/// start elsewhere when its lease has expired.
pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(id): Path<String>,
    query: Query<param::Force>,
) -> Result<NoContent, ApiError> {
    let cluster = api.cluster()?;
    let id = MachineId::parse(&id).map_err(ApiError::bad_request)?;
    if id == cluster.machine {
        let message = "a machine cannot remove itself: run the command on another member";
        return Err(ApiError::conflict(message));
    }
    if !query.is_on(param::Force) {
        check_offline(&api, cluster, &id).await?;
    }
    judge.admit(Change::of([Edit::Forget(id.clone())])).await?;
    let removed = cluster
        .records
        .remove_member(&id)
        .await
        .map_err(|error| ApiError::registry("removing a member", &error))?;
    let mut is_in_store = false;
    if let Some(store) = &cluster.store {
        // an earlier request may have been interrupted between the two steps
        is_in_store = store.status().members.contains_key(&id);
        store.remove_member(&id).await.map_err(|error| {
            let message = format!(
                "certificate revoked, but the store keeps the member: {error:#}; try again"
            );
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
        })?;
    }
    if !removed && !is_in_store {
        return Err(ApiError::not_found(
            "machine is not a member of the cluster",
        ));
    }
    tracing::info!(%id, "machine removed from the cluster");
    // take the machine out of a reboot before uncordoning it, or the reboot would cordon it again
    crate::v2::reboot::leave_out(&api, &id).await?;
    // remove the cordon, so that it does not apply if the machine joins again
    api.registry
        .cordon(&id, None, "")
        .await
        .map_err(|error| ApiError::registry("uncordoning a machine", &error))?;
    if !forget(&api, &id).await? {
        let closing = api.closing.clone();
        let list = cluster.access_list.clone();
        let forget = async move { forget_when_lost(&api, &list, &id).await };
        os::task::spawn(closing.run_until_cancelled_owned(forget));
    }
    Ok(NoContent)
}

async fn check_offline(api: &Api, cluster: &ClusterHandle, id: &MachineId) -> Result<(), ApiError> {
    let records = api.read_records(&[RecordKind::Machines]).await?;
    // the lease of a machine that has just failed is still valid
    if records.machines.contains_key(id) && responds(cluster, id).await {
        return Err(ApiError::conflict(format!(
            "machine {id} is online: run \"systemctl stop fleet\" on it first, which moves its units to other \
             machines, or use --force if it must lose its access at once"
        )));
    }
    Ok(())
}

/// Gives up a machine whose lease is still valid, as soon as it is lost. Ends if it joins again.
async fn forget_when_lost(api: &Api, list: &CurrentAccessList, id: &MachineId) {
    let deadline = Instant::now() + LOSS_TIMEOUT;
    while Instant::now() < deadline {
        sleep(LOSS_CHECK_INTERVAL).await;
        let has_joined_again = list.address(id).is_some();
        // after an error of `forget`, the next round tries again
        if has_joined_again || matches!(forget(api, id).await, Ok(true)) {
            return;
        }
    }
}

/// Gives up a machine if it is lost. Returns false if it may still be lost later.
async fn forget(api: &Api, id: &MachineId) -> Result<bool, ApiError> {
    let kinds = [RecordKind::LostMachines, RecordKind::Machines];
    let records = api.read_records(&kinds).await?;
    if records.machines.contains_key(id) || !records.lost_machines.contains_key(id) {
        return Ok(false);
    }
    api.registry
        .forget(id)
        .await
        .map_err(|error| ApiError::registry("forgetting a machine", &error))?;
    Ok(true)
}
