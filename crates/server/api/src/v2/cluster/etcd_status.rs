//! The status of a cluster whose records are in an external etcd.

use api_types::v2::{ClusterStatus, ProblemKind};
use futures_util::future::join_all;
use members::ClusterHandle;
use records::RecordKind;

use super::local_status::{can_lose_machine, connect, known_members};
use crate::Api;

/// Returns the status. A member counts as online if it is registered or, while etcd does not work,
/// if it accepts a connection.
pub(super) async fn describe(api: &Api, cluster: &ClusterHandle) -> ClusterStatus {
    let mut status = ClusterStatus {
        machine_id: cluster.machine.to_string(),
        etcd_servers: cluster.etcd_servers.clone(),
        members: known_members(cluster),
        etcd_problems: api.etcd_problems.borrow().all.clone(),
        ..ClusterStatus::default()
    };
    status.etcd_error = check(api, &mut status).await.err();
    status.writable = status.etcd_error.is_none();
    if status.writable && !can_lose_machine(cluster, &api.etcd_problems.borrow()) {
        let message = "etcd would lose its majority if one more of its machines failed.";
        status
            .diagnosis
            .push(ProblemKind::Store.fault(message.to_owned()));
    }
    if !status.writable {
        join_all(
            status
                .members
                .iter_mut()
                .map(|member| connect(cluster, member)),
        )
        .await;
    }
    status
}

async fn check(api: &Api, status: &mut ClusterStatus) -> Result<(), String> {
    if let Err(error) = api.registry.ping().await {
        if error.is_unreachable() {
            status.without_leader_seconds = api
                .registry
                .last_contact()
                .unwrap_or_default()
                .as_secs()
                .max(1);
        }
        return Err(error.describe());
    }
    if let Some(error) = api.registry.store_error().await {
        return Err(error);
    }
    let records = api
        .read_records(&[RecordKind::Machines])
        .await
        .map_err(|error| error.message)?;
    for member in &mut status.members {
        member.online = Some(records.machines.contains_key(member.machine_id.as_str()));
    }
    Ok(())
}
