//! `/fleet/v2/reboot`: reboots machines one at a time. The leader carries it out.
//!
//! The cluster has one record, for the latest reboot. That is in progress while `Reboot::machine`
//! names the machine whose turn it is.

use std::sync::Arc;
use std::time::Duration;

use admission::{Change, Edit};
use api_types::v2::{self, RebootRequest, Role};
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use members::Caller;
use model::maintenance::Reboot;
use model::{Cluster, Cordon, MachineId};
use records::RecordKind;

use crate::Api;
use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::request::JsonBody;
use crate::response::Json;

/// The time for each step of a machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1800);
/// Maximum length of a command. A longer one belongs into a script.
const MAX_COMMAND_BYTES: usize = 4096;

const KINDS: [RecordKind; 3] = [RecordKind::Leader, RecordKind::Machines, RecordKind::Reboot];

pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Json<v2::Reboot>, ApiError> {
    let reboot = api.read_records(&[RecordKind::Reboot]).await?.reboot;
    let reboot =
        reboot.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "there was no reboot"))?;
    Ok(Json::of(&v2::Reboot::from(&reboot)))
}

/// Records a reboot for the leader. A request that repeats the reboot in progress gets that reboot.
pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    judge: Judge,
    caller: Option<Extension<Caller>>,
    Author(author): Author,
    body: JsonBody<RebootRequest>,
) -> Result<Json<v2::Reboot>, ApiError> {
    let request = body.read().await?;
    check_command(&request.command, caller.as_deref())?;
    api.recheck_needs().await;
    loop {
        let cluster = api.read_records(&KINDS).await?;
        if let Some(active) = cluster
            .reboot
            .as_ref()
            .filter(|reboot| reboot.machine().is_some())
        {
            return join(active, &request);
        }
        let reboot = Reboot {
            id: uuid::Uuid::new_v4().to_string(),
            author: author.to_string(),
            command: request.command.clone(),
            timeout: match request.timeout_seconds {
                0 => DEFAULT_TIMEOUT,
                seconds => Duration::from_secs(seconds).min(Cordon::MAX_GRACE),
            },
            force: request.force,
            machines: order(&cluster, &request.machine_ids)?,
            revision: cluster.reboot.map_or(0, |reboot| reboot.revision),
            ..Reboot::default()
        };
        judge
            .admit(Change::of(
                reboot.machines.iter().cloned().map(Edit::Reboot),
            ))
            .await?;
        if write(&api, &reboot).await? {
            return Ok(Json::of(&v2::Reboot::from(&reboot)));
        }
    }
}

pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    Author(author): Author,
) -> Result<Json<v2::Reboot>, ApiError> {
    loop {
        let reboot = api.read_records(&[RecordKind::Reboot]).await?.reboot;
        let Some(mut reboot) = reboot.filter(|reboot| reboot.machine().is_some()) else {
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                "no reboot is in progress",
            ));
        };
        reboot.cancelled_by = Some(author.to_string());
        if write(&api, &reboot).await? {
            return Ok(Json::of(&v2::Reboot::from(&reboot)));
        }
    }
}

/// Keeps a reboot in progress from waiting for a machine that was removed from the cluster.
pub(super) async fn leave_out(api: &Api, machine: &MachineId) -> Result<(), ApiError> {
    while let Some(stored) = api.read_records(&[RecordKind::Reboot]).await?.reboot {
        let mut reboot = stored.clone();
        reboot.remove(machine);
        if reboot == stored || write(api, &reboot).await? {
            break;
        }
    }
    Ok(())
}

fn check_command(command: &str, caller: Option<&Caller>) -> Result<(), ApiError> {
    if !command.is_empty()
        && matches!(caller, Some(Caller::User { role, .. }) if *role < Role::Admin)
    {
        let message = "a reboot with a command needs the role admin";
        return Err(ApiError::new(StatusCode::FORBIDDEN, message));
    }
    if command.len() > MAX_COMMAND_BYTES || command.contains('\0') {
        return Err(ApiError::bad_request(format!(
            "command: must be a text of up to {MAX_COMMAND_BYTES} bytes"
        )));
    }
    Ok(())
}

/// Returns the active reboot if it has the options and all machines of the request. Otherwise
/// refuses the request.
fn join(active: &Reboot, request: &RebootRequest) -> Result<Json<v2::Reboot>, ApiError> {
    let has = |id: &String| active.machines.iter().any(|machine| machine.as_str() == id);
    if (&active.command, active.force) == (&request.command, request.force)
        && request.machine_ids.iter().all(has)
    {
        return Ok(Json::of(&v2::Reboot::from(active)));
    }
    let message = format!(
        "a reboot by {} is in progress; follow it with \"fleetctl reboot --status\", or end it with \
         \"fleetctl reboot --cancel\"",
        active.author
    );
    Err(ApiError::new(StatusCode::CONFLICT, message))
}

/// Returns the machines in their order. The leader is last, so that the leadership moves only once.
fn order(cluster: &Cluster, ids: &[String]) -> Result<Vec<MachineId>, ApiError> {
    let conflict = |message| Err(ApiError::new(StatusCode::CONFLICT, message));
    let mut machines = Vec::new();
    for id in ids {
        let id = MachineId::parse(id).map_err(ApiError::bad_request)?;
        if !cluster.machines.contains_key(&id) {
            return conflict(format!("machine {} is not online", id.short()));
        }
        if !machines.contains(&id) {
            machines.push(id);
        }
    }
    if machines.is_empty() {
        return Err(ApiError::bad_request(
            "machineIDs: name one machine or more",
        ));
    }
    machines.sort_by_key(|machine| cluster.leader.as_ref() == Some(machine));
    Ok(machines)
}

/// Writes the record. Returns false if it has changed since `reboot.revision`; the caller then
/// reads it again.
async fn write(api: &Api, reboot: &Reboot) -> Result<bool, ApiError> {
    let written = api.registry.put_reboot(reboot).await;
    written.map_err(|error| ApiError::registry("requesting a reboot", &error))
}
