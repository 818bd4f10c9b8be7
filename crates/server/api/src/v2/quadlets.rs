//! `POST /fleet/v2/quadlets/...`: what the podman of a machine says. Nothing is stored.

use std::cmp::Reverse;
use std::sync::Arc;

use agent::Containers;
use api_types::v2::{CheckResult, FileProblem, ImageRequest, ImageStatus, QuadletCheckRequest};
use axum::extract::State;
use axum::http::{Request, StatusCode};
use model::quadlet::PodmanVersion;
use model::{Cluster, Machine, MachineId, Requirements};
use quadlet::Quadlet;
use serde::Serialize;
use tokio::sync::Semaphore;
use unitfile::{UnitFile, UnitName};

use crate::Api;
use crate::error::ApiError;
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::Json;

/// The maximum number of checks at a time.
static CHECKS: Semaphore = Semaphore::const_new(2);

/// The maximum number of Quadlets in one check.
const MAX_UNITS: usize = 100;

/// Maximum size of another machine's answer.
const MAX_BYTES: usize = 1 << 20;

pub(crate) async fn check(
    State(api): State<Arc<Api>>,
    body: JsonBody<QuadletCheckRequest>,
) -> Result<Json<CheckResult>, ApiError> {
    let mut request = body.read().await?;
    if request.units.len() > MAX_UNITS {
        return Err(ApiError::bad_request(format!(
            "at most {MAX_UNITS} Quadlets can be checked at a time"
        )));
    }
    let units = request
        .units
        .iter()
        .map(|unit| parse(&unit.path, &unit.text));
    let units: Vec<(UnitName, Quadlet)> = units.collect::<Result<_, _>>()?;
    let latest = |_: &Cluster, machine: &Machine| Reverse(machine.podman);
    let machine = choose(&api, &mut request.machine_id, latest).await?;
    let Some(containers) = own_containers(&api, &machine)? else {
        return forward(&api, &machine, "check", &request).await;
    };
    // fails only if the semaphore is closed, which never happens
    let _permit = CHECKS.acquire().await;
    let messages = containers.check(&units).await.map_err(|error| {
        let message = format!(
            "machine {} cannot run podman's generator: {error}",
            machine.short()
        );
        ApiError::new(StatusCode::NOT_IMPLEMENTED, message)
    })?;
    let problems = units
        .iter()
        .zip(messages)
        .filter_map(|((name, _), message)| {
            Some(FileProblem {
                path: name.to_string(),
                line: 0,
                error: true,
                message: message?,
            })
        });
    Ok(Json::of(&CheckResult {
        problems: problems.collect(),
    }))
}

pub(crate) async fn image(
    State(api): State<Arc<Api>>,
    reach: Reach,
    body: JsonBody<ImageRequest>,
) -> Result<Json<ImageStatus>, ApiError> {
    let mut request = body.read().await?;
    let (name, quadlet) = parse(&request.unit, &request.text)?;
    reach.check_file(&name, &quadlet.file)?;
    let Some(image) = quadlet.tagged_image(&name) else {
        return Err(ApiError::bad_request(format!(
            "{name} has no image with a tag"
        )));
    };
    let machine = choose_for_image(&api, &mut request, name, &quadlet).await?;
    let Some(containers) = own_containers(&api, &machine)? else {
        return forward(&api, &machine, "image", &request).await;
    };
    let known = quadlet.pinned_image().map(str::to_owned);
    let state = containers
        .resolve(image, known, request.login.map(String::into_bytes))
        .await;
    Ok(Json::of(&ImageStatus {
        machine_id: machine.to_string(),
        state,
    }))
}

pub(crate) async fn image_volumes(
    State(api): State<Arc<Api>>,
    body: JsonBody<ImageRequest>,
) -> Result<Json<Vec<String>>, ApiError> {
    let mut request = body.read().await?;
    let (name, quadlet) = parse(&request.unit, &request.text)?;
    let Some(image) = quadlet.image(&name).or_else(|| quadlet.local_image(&name)) else {
        return Ok(Json::of(&Vec::new()));
    };
    let machine = choose_for_image(&api, &mut request, name, &quadlet).await?;
    match own_containers(&api, &machine)? {
        Some(containers) => Ok(Json::of(&containers.image_volumes(&image.reference).await)),
        None => forward(&api, &machine, "image-volumes", &request).await,
    }
}

async fn choose_for_image(
    api: &Api,
    request: &mut ImageRequest,
    unit: UnitName,
    quadlet: &Quadlet,
) -> Result<MachineId, ApiError> {
    let requirements = Requirements::from_unit_file(&unit, &quadlet.file);
    let needs_it = move |cluster: &Cluster, machine: &Machine| {
        distance(cluster, machine, &unit, &requirements)
    };
    choose(api, &mut request.machine_id, needs_it).await
}

fn parse(name: &str, text: &str) -> Result<(UnitName, Quadlet), ApiError> {
    let invalid =
        |problem: &dyn std::fmt::Display| ApiError::bad_request(format!("{name}: {problem}"));
    let unit = UnitName::parse(name).map_err(|error| invalid(&error))?;
    let file = UnitFile::parse(text.as_bytes()).map_err(|error| invalid(&error))?;
    model::limits::check_unit_file(&file).map_err(|error| invalid(&error))?;
    Ok((
        unit,
        Quadlet::of(&file).ok_or_else(|| invalid(&"not a Quadlet"))?,
    ))
}

/// Ranks a machine by how likely it is to need the image of a unit; the lowest rank is best. In
/// order of importance, the machine should match the unit's selectors, already have the unit or its
/// peer, and not be cordoned.
fn distance(
    cluster: &Cluster,
    machine: &Machine,
    unit: &UnitName,
    requirements: &Requirements,
) -> [bool; 3] {
    let mut assigned = cluster.schedule.get(&machine.id).into_iter().flatten();
    let has_unit = assigned.any(|(name, _)| {
        name == unit
            || name.template().as_ref() == Some(unit)
            || requirements
                .peers
                .iter()
                .any(|peer| peer.name == name.as_str())
    });
    let id = requirements.machine_id.as_deref().unwrap_or_default();
    let is_selected = machine.id.as_str().starts_with(id)
        && requirements
            .selector
            .matches(&cluster.effective_metadata(machine));
    [
        !is_selected,
        !has_unit,
        cluster.cordons.contains_key(&machine.id),
    ]
}

/// Returns the machine in `named`. If that is empty, chooses the machine with podman that has the
/// lowest `rank`, and writes its ID to `named`, so that a forwarded request is not forwarded again.
async fn choose<R: Ord>(
    api: &Api,
    named: &mut String,
    rank: impl Fn(&Cluster, &Machine) -> R + Send + 'static,
) -> Result<MachineId, ApiError> {
    if !named.is_empty() {
        return MachineId::parse(named).map_err(ApiError::bad_request);
    }
    let (this_machine, can_forward) = (api.this_machine()?.0.clone(), api.cluster.is_some());
    let best = api.query(move |snapshot| {
        let cluster = snapshot.cluster();
        let possible = cluster.machines.values().filter(|machine| {
            machine.podman >= Some(PodmanVersion::EARLIEST)
                && (can_forward || machine.id == this_machine)
        });
        let best = possible.min_by_key(|machine| {
            (
                machine.leaving,
                rank(cluster, machine),
                machine.id != this_machine,
            )
        });
        best.map(|machine| machine.id.clone())
    });
    let machine = best.await?.ok_or_else(|| {
        let subject = if can_forward {
            "no machine has"
        } else {
            "this machine does not have"
        };
        ApiError::conflict(format!(
            "{subject} podman {} or later",
            PodmanVersion::EARLIEST
        ))
    })?;
    *named = machine.to_string();
    Ok(machine)
}

/// The podman of this machine; `None` if `machine` is another one.
fn own_containers<'a>(
    api: &'a Api,
    machine: &MachineId,
) -> Result<Option<&'a Arc<Containers>>, ApiError> {
    if api.this_machine()?.0 != *machine {
        return Ok(None);
    }
    api.containers
        .as_ref()
        .map(Some)
        .ok_or_else(ApiError::cannot_forward)
}

async fn forward<T>(
    api: &Api,
    machine: &MachineId,
    route: &str,
    body: &impl Serialize,
) -> Result<Json<T>, ApiError> {
    let cluster = api.cluster.as_ref().ok_or_else(ApiError::cannot_forward)?;
    let head = Request::post(format!("/fleet/v2/quadlets/{route}"));
    let body = serde_json::to_vec(body).unwrap_or_default();
    let answer = async {
        cluster
            .request(machine, head, body)
            .await?
            .json(MAX_BYTES)
            .await
    };
    let answer: serde_json::Value = answer.await.map_err(|error| {
        let message = format!("cannot ask machine {}: {error}", machine.short());
        ApiError::new(StatusCode::BAD_GATEWAY, message)
    })?;
    Ok(Json::relayed(&answer))
}
