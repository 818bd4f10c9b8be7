//! `/fleet/v2/lost-machines`: machines whose lease has expired, and the units that wait for them.

use std::sync::Arc;
use std::time::Duration;

use admission::{Change, Edit};
use api_types::v2;
use axum::extract::{Path, State};
use model::{Cluster, LostMachine, MachineId};
use records::RecordKind;
use unitfile::UnitName;

use crate::Api;
use crate::clock;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::reach::Reach;
use crate::response::{Json, NoContent};

/// `GET /fleet/v2/lost-machines`
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
) -> Result<Json<Vec<v2::LostMachine>>, ApiError> {
    // usually there are none, and no other record need be read
    let cluster = api.read_records(&[RecordKind::LostMachines]).await?;
    if cluster.lost_machines.is_empty() {
        return Ok(Json::of(&Vec::<v2::LostMachine>::new()));
    }
    let kinds = [
        RecordKind::LostMachines,
        RecordKind::Cordons,
        RecordKind::Files,
        RecordKind::ForgottenMachines,
        RecordKind::Machines,
        RecordKind::Schedule,
        RecordKind::Targets,
        RecordKind::Units,
    ];
    let cluster = api.read_records(&kinds).await?;
    let now = clock::unix_time();
    let mut machines: Vec<v2::LostMachine> = cluster
        .lost_machines
        .iter()
        .map(|(id, lost)| describe(&cluster, id, lost, now))
        .collect();
    for machine in &mut machines {
        machine
            .sticky_units
            .retain(|unit| reach.contains(&unit.name));
    }
    Ok(Json::of(&machines))
}

/// `DELETE /fleet/v2/lost-machines/ID` forgets the machine: its units no longer wait for it.
pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(id): Path<String>,
) -> Result<NoContent, ApiError> {
    let id = MachineId::parse(&id).map_err(ApiError::bad_request)?;
    let kinds = [RecordKind::LostMachines, RecordKind::Machines];
    let cluster = api.read_records(&kinds).await?;
    if !cluster.lost_machines.contains_key(&id) || cluster.machines.contains_key(&id) {
        return Err(ApiError::not_found("machine is not lost"));
    }
    judge.admit(Change::of([Edit::Forget(id.clone())])).await?;
    api.registry
        .forget(&id)
        .await
        .map_err(|error| ApiError::registry("forgetting a machine", &error))?;
    Ok(NoContent)
}

fn describe(
    cluster: &Cluster,
    id: &MachineId,
    lost: &LostMachine,
    now: Duration,
) -> v2::LostMachine {
    let units = || cluster.schedule.get(id).into_iter().flatten();
    let retained_units = || units().filter(|(unit, _)| is_retained(cluster, unit, id, now));
    let sticky = |(unit, _)| v2::StickyUnit::find(cluster, unit);
    let cordon = cluster.cordons.get(id);
    let grace_left = cordon.map(|cordon| lost.time_left(cordon.grace, now));
    v2::LostMachine {
        machine_id: id.to_string(),
        since: lost.since.as_secs(),
        announced: lost.announced,
        mass_failure: lost.mass_failure && !cluster.forgotten_machines.contains(id),
        sticky_units: retained_units().filter_map(sticky).collect(),
        retained_units: retained_units().count(),
        cordon: cordon.map(v2::Cordon::from),
        grace_left: grace_left.unwrap_or_default().as_secs(),
    }
}

/// Whether the unit waits for its lost machine. Global units do not: every machine runs its own
/// instance.
fn is_retained(cluster: &Cluster, unit: &UnitName, machine: &MachineId, now: Duration) -> bool {
    let record = cluster.units.get(unit);
    let requirements = record.and_then(|unit| unit.requirements.as_ref());
    let is_global = requirements.is_some_and(|requirements| requirements.global);
    !is_global && scheduler::retention(cluster, unit.as_str(), machine, now).is_some()
}
