//! `GET /fleet/v2/cluster`: the members and their health. Works without a leader.
//!
//! With the embedded store, "leader" means that of the store here, not the scheduler. A `Diagnosis`
//! adds the members' own reports, either new or recent ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_types::v2::{ClusterStatus, Instability, LeaseBound, Member};
use axum::extract::State;
use futures_util::future::{OptionFuture, join_all};
use members::{ClusterHandle, describe_ca_replacement};
use model::address::address_of_service;
use model::condition::Subject;
use records::RecordKind;
use tokio::time::timeout;

use super::CONNECT_TIMEOUT;
use super::diagnose::Diagnosis;
use super::local_status::{connect, describe_store, known_members};
use super::recorded::Recorded;
use crate::Api;
use crate::clock;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::{Either, Json};
use crate::v2::target_groups::{self, TargetGroups};

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Diagnose, param::Format)>,
) -> Result<Either<Json<ClusterStatus>, TargetGroups>, ApiError> {
    let cluster = api.cluster()?;
    if target_groups::are_requested(&query)? {
        return Ok(Either::Right(TargetGroups::of(known_members(cluster))));
    }
    let status = describe(&api, &reach, Diagnosis::requested(&query)?).await?;
    Ok(Either::Left(Json::of(&status)))
}

/// The state of the cluster, as far as `reach` may know it.
pub(crate) async fn describe(
    api: &Api,
    reach: &Reach,
    diagnosis: Option<Diagnosis>,
) -> Result<ClusterStatus, ApiError> {
    let cluster = api.cluster()?;
    let mut status = match &cluster.store {
        Some(store) => describe_store(cluster, store.as_ref()),
        None => super::etcd_status::describe(api, cluster).await,
    };
    status.ca_replacement = describe_ca_replacement(&cluster.access_list.subscribe().borrow());
    add_signs_of_exclusion(cluster, &mut status).await;
    // Three lookups run at once: the members' reports, the recorded problems, and `complete`. The
    // first two are only for a diagnosis, and read a copy because `complete` changes `status`.
    let known = status.clone();
    let reports = async {
        match diagnosis? {
            Diagnosis::Now => Some(api.reports.collect(cluster, &known).await),
            Diagnosis::Recent => Some(api.reports.recent(cluster, &known).await),
        }
    };
    let recorded = diagnosis
        .filter(|_| can_read_records(&known))
        .map(|diagnosis| Box::pin(Recorded::read(api, reach, &known, diagnosis)));
    let (reports, recorded, ()) = tokio::join!(
        reports,
        OptionFuture::from(recorded),
        complete(api, cluster, &mut status)
    );
    if let Some(recorded) = recorded {
        recorded.add_to(&mut status);
    }
    if let Some(reports) = reports {
        diagnosis::status::add_reports(&mut status, reports);
    }
    add_clones(api, cluster, &mut status).await;
    // a store in memory has answered the reads above, but the API refuses changes
    status.writable &= api
        .registry
        .own_conditions()
        .get(&Subject::StoreDisk)
        .is_none();
    Ok(status)
}

/// Adds signs that the cluster has continued without this machine: a member with a later CA, or a
/// machine that has a leader and is missing from this one's list of members.
async fn add_signs_of_exclusion(cluster: &ClusterHandle, status: &mut ClusterStatus) {
    if !status.writable {
        status.new_ca_at = cluster.identity.later_authority().unwrap_or_default();
    }
    let has_leader = status.members.iter().any(|member| member.leader);
    if !has_leader && status.removed_by.is_empty() {
        status.continues_at = cluster.find_unlisted_cluster().await.unwrap_or_default();
    }
}

/// Whether this machine can read the records now. If its copy of the store is behind, a read would
/// wait until its disk has caught up.
fn can_read_records(status: &ClusterStatus) -> bool {
    let is_behind = |member: &Member| member.behind && member.machine_id == status.machine_id;
    status.writable && !status.members.iter().any(is_behind)
}

/// Adds what needs the records or other members.
async fn complete(api: &Api, cluster: &ClusterHandle, status: &mut ClusterStatus) {
    let has_leader = status.members.iter().any(|member| member.leader);
    if can_read_records(status) {
        add_registrations(api, status).await;
    } else if cluster.store.is_some() && !has_leader {
        // without a leader, which hears from all members, try to connect to each of them
        let members = status.members.iter_mut();
        let connections = join_all(members.map(|member| connect(cluster, member)));
        let (down, _) = tokio::join!(lease_bound(api), connections);
        status.down = down;
    }
}

/// The addresses and fenced units that machines had when this one last heard from a leader. They
/// end with their machines' leases, so they are down while the store has no leader.
async fn lease_bound(api: &Api) -> Option<LeaseBound> {
    let claims = timeout(CONNECT_TIMEOUT, api.registry.last_known_claims());
    let mut bound = LeaseBound::default();
    for claimed in claims.await.ok()?.ok()? {
        match address_of_service(&claimed) {
            Some(address) => bound.addresses.push(address.to_string()),
            None => bound.fenced_units.push(claimed.to_string()),
        }
    }
    Some(bound)
}

/// Adds the machines that are kept out because they have the ID of a member.
async fn add_clones(api: &Api, cluster: &ClusterHandle, status: &mut ClusterStatus) {
    let reported = cluster.connector.instances().copies().into_iter();
    let mut clones: BTreeSet<_> = reported.map(|(id, ip)| (id, ip.to_string())).collect();
    if can_read_records(status) {
        let refused = api.registry.duplicates().await.unwrap_or_default();
        clones.extend(refused.into_iter().map(|clone| (clone.id, clone.address)));
    }
    for member in &mut status.members {
        let of_member = clones
            .iter()
            .filter(|(id, ..)| id.as_str() == member.machine_id);
        member.copies = of_member.map(|(_, address)| address.clone()).collect();
    }
}

/// Adds what the machines' registrations show: the state of the network, which members without a
/// copy of the store are online, and the version and instability of each machine.
async fn add_registrations(api: &Api, status: &mut ClusterStatus) {
    let Ok(records) = api
        .read_records(&[RecordKind::Losses, RecordKind::Machines])
        .await
    else {
        return;
    };
    status.network = api
        .network_members()
        .map(|members| super::network::describe(&members, &records));
    for member in &mut status.members {
        let machine = records.machines.get(member.machine_id.as_str());
        if member.store_client {
            member.online = Some(machine.is_some());
        }
        if let Some(machine) = machine {
            member.version.clone_from(&machine.version);
            member.unstable = Instability::of(&records, &machine.id, clock::unix_time());
        }
    }
}
