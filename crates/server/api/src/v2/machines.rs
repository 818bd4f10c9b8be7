//! `GET /fleet/v2/machines` lists the machines with their names. `GET /fleet/v2/machines/ID`: a
//! machine's units, its cordon, and the progress of its drain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::v2::{self, MachineStatus, MachineSummary};
use axum::extract::{Path, State};
use model::{Cluster, MachineId, Resources};
use records::RecordKind;

use crate::Api;
use crate::clock;
use crate::error::ApiError;
use crate::reach::Reach;
use crate::response::Json;
use crate::snapshot::Snapshot;

/// Lists the registered and the cordoned machines, those with claims, and the members that are off.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
) -> Result<Json<Vec<MachineSummary>>, ApiError> {
    let kinds = [
        RecordKind::Claims,
        RecordKind::Cordons,
        RecordKind::Losses,
        RecordKind::Machines,
        RecordKind::Metadata,
    ];
    let mut machines: BTreeMap<String, MachineSummary> = api
        .list(&kinds, summaries)
        .await?
        .into_iter()
        .map(|machine| (machine.machine_id.clone(), machine))
        .collect();
    for (id, member) in api.members() {
        let machine = machines.entry(id.to_string()).or_default();
        if !machine.live {
            machine.machine_id = id.to_string();
            machine.hostname = member.hostname;
            machine.primary_ip = member.address;
        }
    }
    Ok(Json::of(&machines.into_values().collect()))
}

/// The machines that have records.
fn summaries(cluster: &Cluster) -> Vec<MachineSummary> {
    let ids: BTreeSet<&MachineId> = cluster
        .machines
        .keys()
        .chain(cluster.cordons.keys())
        .chain(cluster.claims.values().map(|claim| &claim.machine))
        .collect();
    let summary = |id: &MachineId| {
        let machine = cluster.machines.get(id);
        MachineSummary {
            machine_id: id.to_string(),
            hostname: machine.map_or_else(String::new, |machine| machine.hostname.clone()),
            primary_ip: address(cluster, id),
            metadata: machine
                .map_or_else(BTreeMap::new, |machine| cluster.effective_metadata(machine)),
            version: machine.map_or_else(String::new, |machine| machine.version.clone()),
            architecture: machine.map_or_else(String::new, |machine| machine.architecture.clone()),
            postgres: machine.iter().flat_map(|it| it.postgres.clone()).collect(),
            live: machine.is_some(),
            cordon: cluster.cordons.get(id).map(v2::Cordon::from),
            witness: cluster
                .machines
                .get(id)
                .is_some_and(|machine| machine.witness),
            unstable: v2::Instability::of(cluster, id, clock::unix_time()),
        }
    };
    ids.into_iter().map(summary).collect()
}

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    Path(id): Path<String>,
) -> Result<Json<MachineStatus>, ApiError> {
    let id = MachineId::parse(&id).map_err(|_| ApiError::no_such_machine())?;
    let status = api.query(move |snapshot| status(snapshot, &id)).await?;
    let mut status = status.ok_or_else(ApiError::no_such_machine)?;
    status.units.retain(|unit| reach.contains(unit));
    status.drain_waits.retain(|unit, _| reach.contains(unit));
    status.drain_blocked.retain(|unit, _| reach.contains(unit));
    Ok(Json::of(&status))
}

/// Returns `None` for a machine that is neither registered nor cordoned.
fn status(snapshot: &mut Snapshot, id: &MachineId) -> Option<MachineStatus> {
    let (cluster, explainer) = snapshot.explain();
    let live = cluster.machines.contains_key(id);
    let cordon = cluster.cordons.get(id);
    if !live && cordon.is_none() {
        return None;
    }
    let units = cluster.targets.iter().filter(|(_, machine)| *machine == id);
    let drain_blocked = explainer.drain_blocked(id).into_iter();
    let drain = cordon.and_then(|cordon| cordon.drain);
    let drain_waits = drain
        .into_iter()
        .flat_map(|_| explainer.drain_waits(cluster, id));
    let assigned = cluster.schedule.get(id).into_iter().flatten();
    let reserved = assigned
        .filter(|(unit, _)| !unit.is_template())
        .filter_map(|(unit, _)| cluster.units.get(unit)?.requirements.as_ref())
        .fold(Resources::default(), |sum, requirements| {
            sum.plus(requirements.reservation)
        });
    Some(MachineStatus {
        capacity: cluster
            .machines
            .get(id)
            .map(|machine| machine.capacity)
            .unwrap_or_default(),
        reserved,
        machine_id: id.to_string(),
        primary_ip: address(cluster, id),
        live,
        cordon: cordon.map(v2::Cordon::from),
        units: units.map(|(unit, _)| unit.to_string()).collect(),
        drain_waits: drain_waits
            .map(|(unit, wait)| {
                (
                    unit.to_string(),
                    super::stop_wait::describe(disruption_budget::Cause::Drain, &wait),
                )
            })
            .collect(),
        drain_blocked: drain_blocked
            .map(|(unit, reason)| (unit.to_string(), reason))
            .collect(),
    })
}

/// The machine's address, or an empty string if it is not registered.
pub(super) fn address(cluster: &Cluster, id: &MachineId) -> String {
    let machine = cluster.machines.get(id);
    machine.map_or_else(String::new, |machine| machine.address.clone())
}
