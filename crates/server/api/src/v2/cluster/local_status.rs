//! What this machine knows about the members and the store without reading the records.

use std::collections::BTreeSet;

use api_types::v2::{ClusterStatus, Member};
use members::{ClusterHandle, StoreControl, host_and_port};
use model::MachineId;
use records::MemberRecord;

use super::responds;
use crate::EtcdProblems;

/// Describes a cluster whose members store the records themselves, as far as this one knows it.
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
    // Only `max_copies` members need a copy of the records. In a larger cluster, the members
    // without a copy are clients of the store.
    let has_store_clients = members.len() > status.max_copies;
    for member in &mut members {
        let in_store = status.members.get(member.machine_id.as_str());
        member.store_role = in_store.map(|in_store| in_store.role);
        member.store_client = has_store_clients && in_store.is_none();
        member.online = in_store.and_then(|in_store| in_store.online);
        member.behind = in_store.is_some_and(|in_store| in_store.is_behind);
        member.lag = in_store.map_or(0, |in_store| in_store.lag);
        let leader = status.leader.as_ref().map(MachineId::as_str);
        member.leader = leader == Some(&member.machine_id);
    }
    members.sort_by(|a, b| a.machine_id.cmp(&b.machine_id));
    ClusterStatus {
        machine_id: cluster.machine.to_string(),
        members,
        writable: status.is_writable,
        without_leader_seconds: status.without_leader.as_secs(),
        removed_by: status.removed_by.unwrap_or_default(),
        previous_records: status
            .previous_records
            .map(|path| path.display().to_string())
            .unwrap_or_default(),
        ..ClusterStatus::default()
    }
}

/// Finds out whether a member is online by connecting to it.
pub(super) async fn connect(cluster: &ClusterHandle, member: &mut Member) {
    if let Ok(id) = MachineId::parse(&member.machine_id) {
        member.online = Some(id == cluster.machine || responds(cluster, &id).await);
    }
}

/// Returns the members and their addresses, as far as this machine knows them.
pub(crate) fn known_members(cluster: &ClusterHandle) -> Vec<Member> {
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

/// Whether the state of the store allows any one machine to reboot.
///
/// - With an external etcd, no member may host one of the `needed_servers`, which etcd needs for
///   its majority while another server is down.
/// - With one or two members, each must be online and up to date. Of two, the member that shuts
///   down hands its vote over. A single member may reboot although the store stops with it.
/// - With more members, the store must tolerate a failure.
pub fn can_lose_machine(cluster: &ClusterHandle, etcd: &EtcdProblems) -> bool {
    let Some(store) = &cluster.store else {
        let hosts_needed_server = |member: &Member| {
            etcd.needed_servers
                .iter()
                .any(|server| member.hosts(server))
        };
        return !known_members(cluster).iter().any(hosts_needed_server);
    };
    let status = describe_store(cluster, store.as_ref());
    match &status.members[..] {
        few @ ([_] | [_, _]) => few
            .iter()
            .all(|member| member.online == Some(true) && !member.behind),
        _ => diagnosis::status::tolerated_failures(&status).is_some_and(|failures| failures > 0),
    }
}
