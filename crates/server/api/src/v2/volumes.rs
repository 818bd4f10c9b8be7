//! `/fleet/v2/volumes`: lists the volumes, and passes requests about them to the machine that can do them.
//!
//! For example, an operator asks m1 to back up db, whose data is on m2. m1 checks the request and
//! sends it to the same route on m2, which carries it out. [`Reach`] is the namespaces that the
//! caller may use, and [`Judge`] runs the admission checks.

mod choice;
pub(crate) mod target;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v2::{Volume, VolumeAction, VolumeCandidates, VolumeReply, VolumeRequest, Volumes};
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{Request, StatusCode, Uri};
use futures_util::StreamExt;
use members::Caller;
use model::{Event, MachineId};
use tokio::sync::mpsc::Receiver;

use self::choice::{Choice, choose};
use super::stream::{LineSource, streaming_response};
use crate::Api;
use crate::ask_machines::{Answer, Errors, ask_machines};
use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Binary, Encoded, Json, Lines};
use crate::selection::Selection;
use crate::snapshot::Snapshot;

/// `GET /fleet/v2/volumes`
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Selection, param::Sizes)>,
    uri: Uri,
) -> Result<Json<Volumes>, ApiError> {
    let selection = Selection::parse(&query)?;
    let mut volumes = api.all_volumes().await?;
    volumes.retain(|volume| reach.contains_volume(volume));
    if let Some(namespace) = query.namespace()? {
        volumes.retain(|volume| volume.is_in(&namespace));
    }
    volumes.retain(|volume| {
        let mut units = volume.units.iter().filter_map(|unit| unit.parse().ok());
        let is_on_selected_machine = selection
            .machine
            .iter()
            .all(|machine| machine.as_str() == volume.machine_id);
        is_on_selected_machine
            && (query.first(param::Unit).is_none() || units.any(|unit| selection.has_unit(&unit)))
    });
    let mut errors = Errors::new();
    if query.is_on(param::Sizes) {
        let online = volumes.iter().filter(|volume| !volume.offline);
        let machines =
            BTreeSet::from_iter(online.filter_map(|volume| volume.machine_id.parse().ok()));
        let measured: Volumes =
            ask_machines(&api, machines, &uri, measure(&api, volumes.clone())).await?;
        for volume in &mut volumes {
            let is_same = |other: &&Volume| {
                (&other.machine_id, &other.name, &other.path)
                    == (&volume.machine_id, &volume.name, &volume.path)
            };
            volume.size_bytes = measured
                .volumes
                .iter()
                .find(is_same)
                .and_then(|measured| measured.size_bytes);
        }
        errors = measured.errors;
    }
    Ok(Json::of(&Volumes { volumes, errors }))
}

/// Returns those of `volumes` that are on this machine, with their sizes.
async fn measure(api: &Api, mut volumes: Vec<Volume>) -> io::Result<Vec<Volume>> {
    let own = api
        .volumes()
        .map_err(|error| io::Error::other(error.message))?;
    volumes.retain(|volume| {
        api.this_machine()
            .is_ok_and(|(id, _)| id.as_str() == volume.machine_id)
    });
    let wanted = volumes.iter().map(|volume| {
        Ok((
            volume.name.parse().map_err(io::Error::other)?,
            volume.path.clone(),
        ))
    });
    let sizes = own.sizes(wanted.collect::<io::Result<_>>()?).await;
    let measured = volumes.into_iter().zip(sizes);
    Ok(measured
        .map(|(volume, size_bytes)| Volume {
            size_bytes,
            ..volume
        })
        .collect())
}

impl Answer for Volumes {
    const ROUTE: &str = "volumes";
    type Item = Volume;

    fn new(volumes: Vec<Volume>, errors: Errors) -> Self {
        Volumes { volumes, errors }
    }

    fn into_parts(self) -> (Vec<Volume>, Errors) {
        (self.volumes, self.errors)
    }

    fn machine_of(item: &Volume) -> &str {
        &item.machine_id
    }
}

/// `GET /fleet/v2/volumes/candidates`
pub(crate) async fn candidates(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<param::Unit>,
) -> Result<Json<VolumeCandidates>, ApiError> {
    let unit = query
        .first(param::Unit)
        .map(str::to_owned)
        .ok_or_else(|| ApiError::bad_request("unit is missing"))?;
    reach.check(&unit)?;
    let found = api
        .query(move |snapshot| choice::candidates(snapshot.cluster(), &unit))
        .await??;
    Ok(Json::of(&found))
}

/// `POST /fleet/v2/volumes`
pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Extension(caller): Extension<Caller>,
    body: JsonBody<VolumeRequest>,
) -> Result<Lines<VolumeReply>, ApiError> {
    let VolumeRequest {
        mut action,
        machine_id,
        author,
    } = body.read().await?;
    check_reach(&api, &Reach::of(&caller), &action).await?;
    let selected = if machine_id.is_empty() {
        None
    } else {
        Some(MachineId::parse(&machine_id).map_err(ApiError::bad_request)?)
    };
    // Without a machine, an adoption takes the newest data. Say so in the action, because the
    // forwarded request does name a machine.
    if selected.is_none()
        && let VolumeAction::Adopt { newest, .. } = &mut action
    {
        *newest = true;
    }
    let (own, (this_machine, _)) = (api.volumes()?, api.this_machine()?);
    // a forwarded request: the member that sent it has already checked and recorded it
    if matches!(caller, Caller::Machine(_)) && selected.as_ref() == Some(this_machine) {
        return Ok(streaming_response(
            own.carry_out(action, author),
            api.closing.clone(),
        ));
    }
    let (asked, here) = (action.clone(), this_machine.clone());
    let choice = api
        .query(move |snapshot| choose(snapshot.cluster(), &asked, selected, &here))
        .await??;
    judge.admit(Change::of(edit(&action))).await?;
    let author = Author::of(Some(&caller)).0.to_string();
    if let Some(event) = event(&action, &author) {
        let recorded = api.registry.record_event(this_machine, event).await;
        recorded.map_err(|error| ApiError::registry("recording an event", &error))?;
    }
    match choice {
        Choice::Forget(volume, machine) => {
            own.forget(&volume, &machine).await.map_err(failed)?;
            let note = format!(
                "machine {} is offline, and keeps the files",
                machine.short()
            );
            Ok(Encoded::unescaped(&VolumeReply::Done(note)).into())
        }
        Choice::Ask(machine) if machine == *this_machine => Ok(streaming_response(
            own.carry_out(action, author),
            api.closing.clone(),
        )),
        Choice::Ask(machine) => {
            let cluster = api.cluster.as_ref().ok_or_else(ApiError::cannot_forward)?;
            let request = Encoded::unescaped(&VolumeRequest {
                action,
                machine_id: machine.to_string(),
                author,
            });
            let response = cluster
                .download(&machine, Request::post("/fleet/v2/volumes"), request.bytes)
                .await;
            let response = response.map_err(|error| {
                ApiError::new(
                    StatusCode::BAD_GATEWAY,
                    format!("machine {}: {error}", machine.short()),
                )
            })?;
            Ok(Lines::relayed(Body::from_stream(response.into_stream())))
        }
    }
}

/// Converts an action to the edit that the admission checks judge. Returns `None` for an action
/// that does not touch the present data.
fn edit(action: &VolumeAction) -> Option<Edit> {
    match action {
        VolumeAction::Backup { unit } => unit.parse().ok().map(Edit::ReadData),
        VolumeAction::Restore { unit, .. }
        | VolumeAction::Adopt { unit, .. }
        | VolumeAction::AdoptOld { unit, .. } => unit.parse().ok().map(Edit::ReplaceData),
        VolumeAction::Remove { volume, .. } => volume.parse().ok().map(Edit::RemoveVolume),
        VolumeAction::Acknowledge { .. }
        | VolumeAction::ListBackups { .. }
        | VolumeAction::Verify { .. }
        | VolumeAction::RemoveBackups { .. }
        | VolumeAction::Export { .. } => None,
    }
}

/// Refuses a request that names a unit or a volume outside of the caller's namespaces.
async fn check_reach(api: &Api, reach: &Reach, action: &VolumeAction) -> Result<(), ApiError> {
    match action {
        VolumeAction::Restore { unit, from, .. } => reach.check(unit).and(reach.check_all([from])),
        VolumeAction::ListBackups { unit } if unit.is_empty() => {
            reach.require(false, "name a unit")
        }
        VolumeAction::Backup { unit }
        | VolumeAction::ListBackups { unit }
        | VolumeAction::Verify { unit, .. }
        | VolumeAction::RemoveBackups { unit, .. }
        | VolumeAction::Export { unit, .. }
        | VolumeAction::AdoptOld { unit, .. }
        | VolumeAction::Adopt { unit, .. } => reach.check(unit),
        VolumeAction::Remove { volume, .. } | VolumeAction::Acknowledge { volume } => {
            let mut named = api.all_volumes().await?;
            named.retain(|listed| listed.name == *volume);
            let is_inside =
                !named.is_empty() && named.iter().all(|listed| reach.contains_volume(listed));
            reach.require(is_inside, format_args!("it has no volume {volume}"))
        }
    }
}

/// Returns the event that records who has requested an action. Making, listing and verifying
/// backups have no such event.
fn event(action: &VolumeAction, author: &str) -> Option<Event> {
    let (unit, request) = match action {
        VolumeAction::Backup { .. }
        | VolumeAction::ListBackups { .. }
        | VolumeAction::Verify { .. } => return None,
        VolumeAction::RemoveBackups { unit, .. } => (unit, "removal of backups"),
        VolumeAction::Export { unit, .. } => (unit, "export of a backup"),
        VolumeAction::Restore { unit, .. } => (unit, "restore of its volumes"),
        VolumeAction::Adopt {
            unit, empty: false, ..
        }
        | VolumeAction::AdoptOld { unit, .. } => (unit, "adoption of its volumes"),
        VolumeAction::Adopt {
            unit, empty: true, ..
        } => (unit, "start without data"),
        VolumeAction::Acknowledge { volume } => {
            let reason = format!("acknowledgment of the failovers of {volume} by {author}");
            return Some(Event::new(model::event::EventKind::Requested).with_reason(reason));
        }
        VolumeAction::Remove { volume, old } => {
            let what = if *old { "what was set aside of " } else { "" };
            let reason = format!("removal of {what}{volume} by {author}");
            return Some(Event::new(model::event::EventKind::Requested).with_reason(reason));
        }
    };
    Some(Event::requested(&unit.parse().ok()?, request, author))
}

/// `POST /fleet/v2/volumes/session`
pub(crate) async fn session(
    State(api): State<Arc<Api>>,
    Extension(caller): Extension<Caller>,
    query: Query<param::Session>,
    body: Body,
) -> Result<Binary, ApiError> {
    let Caller::Machine(machine) = caller else {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "only members open sessions",
        ));
    };
    let session = serde_json::from_str(query.first(param::Session).unwrap_or_default());
    let served =
        api.volumes()?
            .serve_session(session.map_err(ApiError::bad_request)?, machine, body);
    let chunks = served.await.map_err(failed)?.into_data_stream();
    // a replica's session never ends by itself, and would delay a restart while the lease runs out
    let chunks = chunks.take_until(api.closing.clone().cancelled_owned());
    Ok(Binary(Body::from_stream(chunks)))
}

fn failed(error: impl std::fmt::Display) -> ApiError {
    ApiError::conflict(format!("{error:#}"))
}

impl LineSource for Receiver<VolumeReply> {
    type Line = VolumeReply;

    async fn next_lines(&mut self) -> Option<Encoded<VolumeReply>> {
        self.recv().await.as_ref().map(Encoded::unescaped)
    }
}

impl Api {
    /// Returns the directories of all volumes, without their sizes.
    pub(crate) async fn all_volumes(&self) -> Result<Vec<Volume>, ApiError> {
        self.query(Snapshot::volumes).await
    }

    pub(crate) fn volumes(&self) -> Result<&volumes::Volumes, ApiError> {
        let missing = || {
            ApiError::new(
                StatusCode::NOT_IMPLEMENTED,
                "the fleetd of a user keeps no volumes",
            )
        };
        self.volumes.as_ref().ok_or_else(missing)
    }
}
