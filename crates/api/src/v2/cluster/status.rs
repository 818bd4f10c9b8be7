//! `GET /fleet/v2/cluster`: the members and their health. Works without a leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use fleet::MachineId;
use fleet::v2::{ClusterStatus, Member};
use futures_util::future::join_all;
use members::{ClusterHandle, StoreControl, host_and_port};
use registry::{MemberRecord, RecordKind};

use super::responds;
use crate::Api;
use crate::error::ApiError;
use crate::json;
use crate::request::QueryParameters;
use crate::v2::target_groups::{self, TargetGroup};

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    query: QueryParameters,
) -> Result<Response, ApiError> {
    let cluster = api.cluster()?;
    if target_groups::are_requested(&query)? {
        let members = known_members(cluster).into_iter().map(TargetGroup::from);
        return Ok(json::response(&Vec::from_iter(members)));
    }
    let mut status = match &cluster.store {
        Some(store) => with_store(cluster, store.as_ref()).await,
        None => with_etcd(&api, cluster).await,
    };
    if status.writable {
        add_versions(&api, &mut status).await;
    }
    Ok(json::response(&status))
}

/// Adds the versions of the machines that are registered.
async fn add_versions(api: &Api, status: &mut ClusterStatus) {
    let Ok(records) = api.read_records(&[RecordKind::Machines]).await else {
        return;
    };
    for member in &mut status.members {
        if let Some(machine) = records.machines.get(member.machine_id.as_str()) {
            member.version.clone_from(&machine.version);
        }
    }
}

/// Describes a cluster whose members store the records themselves.
async fn with_store(cluster: &ClusterHandle, store: &dyn StoreControl) -> ClusterStatus {
    let mut status = describe_store(cluster, store);
    if !status.writable {
        // only a leader hears from all members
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

/// Describes such a cluster as far as this machine's store knows it.
pub(crate) fn describe_store(cluster: &ClusterHandle, store: &dyn StoreControl) -> ClusterStatus {
    let status = store.status();
    let mut members = known_members(cluster);
    let listed: BTreeSet<String> = members.iter().map(|m| m.machine_id.clone()).collect();
    let unlisted = status.members.keys().map(ToString::to_string);
    members.extend(
        unlisted
            .filter(|id| !listed.contains(id))
            .map(|machine_id| Member {
                machine_id,
                ..Member::default()
            }),
    );
    for member in &mut members {
        let in_store = status.members.get(member.machine_id.as_str());
        member.store_role = in_store.map(|in_store| in_store.role);
        member.online = in_store.and_then(|in_store| in_store.online);
        member.behind = in_store.is_some_and(|in_store| in_store.is_behind);
        member.lag = in_store.map_or(0, |in_store| in_store.lag);
        let leader = status.leader.as_ref().map(MachineId::as_str);
        member.leader = leader == Some(&member.machine_id);
    }
    members.sort_by(|a, b| a.machine_id.cmp(&b.machine_id));
    ClusterStatus {
        machine_id: cluster.machine.to_string(),
        etcd_servers: Vec::new(),
        members,
        writable: status.leader.is_some(),
        without_leader_seconds: status.without_leader.as_secs(),
        etcd_problems: Vec::new(),
        removed_by: status.removed_by.unwrap_or_default(),
        previous_records: status
            .previous_records
            .map(|path| path.display().to_string())
            .unwrap_or_default(),
    }
}

/// Finds out whether a member is online by connecting to it.
async fn connect(cluster: &ClusterHandle, member: &mut Member) {
    if let Ok(id) = MachineId::parse(&member.machine_id) {
        member.online = Some(id == cluster.machine || responds(cluster, &id).await);
    }
}

/// Describes a cluster whose records are in an external etcd. A machine is online if it is
/// registered there.
async fn with_etcd(api: &Api, cluster: &ClusterHandle) -> ClusterStatus {
    let records = api.read_records(&[RecordKind::Machines]).await.ok();
    let mut members = known_members(cluster);
    for member in &mut members {
        let is_registered =
            |records: &fleet::Cluster| records.machines.contains_key(member.machine_id.as_str());
        member.online = records.as_ref().map(is_registered);
    }
    let last_contact = api.registry.last_contact().unwrap_or(Duration::ZERO);
    ClusterStatus {
        machine_id: cluster.machine.to_string(),
        etcd_servers: cluster.etcd_servers.clone(),
        members,
        writable: records.is_some(),
        without_leader_seconds: match records {
            Some(_) => 0,
            None => last_contact.as_secs(),
        },
        etcd_problems: api.etcd_problems.borrow().all.clone(),
        ..ClusterStatus::default()
    }
}

/// Returns the members and their addresses, as far as this machine knows them.
fn known_members(cluster: &ClusterHandle) -> Vec<Member> {
    let list = cluster.access_list.subscribe();
    let list = list.borrow();
    let describe = |(id, member): (&MachineId, &MemberRecord)| Member {
        machine_id: id.to_string(),
        hostname: member.hostname.clone(),
        address: host_and_port(member),
        ..Member::default()
    };
    list.members.iter().map(describe).collect()
}
