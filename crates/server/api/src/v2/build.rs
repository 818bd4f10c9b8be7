//! `POST /fleet/v2/quadlets/build`: builds an image on a machine. Both bodies are frames, as for a command.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{Request, StatusCode};
use client::FrameReader;
use model::quadlet::PodmanVersion;
use model::{MachineId, Namespace};
use tokio::sync::mpsc;

use super::exec::{QUEUE_LENGTH, body_of, pass_on};
use crate::Api;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::Binary;

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Machine, param::Namespace)>,
    body: Body,
) -> Result<Binary, ApiError> {
    let namespace = query
        .first(param::Namespace)
        .map(str::parse::<Namespace>)
        .transpose();
    let namespace = namespace.map_err(ApiError::bad_request)?;
    // the namespace selects the cache, which decides what later builds there produce
    let is_own = namespace
        .as_ref()
        .is_some_and(|it| reach.contains(&it.qualify("build")));
    reach.require(is_own, "build with --namespace")?;
    let candidates = query.all(param::Machine).map(MachineId::parse);
    let candidates: Vec<MachineId> = candidates
        .collect::<Result<_, _>>()
        .map_err(ApiError::bad_request)?;
    let chosen = api.query(move |snapshot| {
        let cluster = snapshot.cluster();
        let can_build = |id: &MachineId| {
            let machine = cluster.machines.get(id);
            machine.is_some_and(|it| it.podman >= Some(PodmanVersion::EARLIEST) && !it.leaving)
        };
        candidates.into_iter().find(can_build).ok_or_else(|| {
            let version = PodmanVersion::EARLIEST;
            ApiError::conflict(format!(
                "no machine for the unit has podman {version} or later; install it"
            ))
        })
    });
    let machine = chosen.await??;
    let (input, received) = mpsc::channel(QUEUE_LENGTH);
    let answer = if machine == api.this_machine()?.0 {
        let executor = api.executor.clone().ok_or_else(ApiError::cannot_forward)?;
        let (output, sent) = mpsc::channel(QUEUE_LENGTH);
        let started = executor.build(namespace.as_ref(), received, output);
        started
            .map_err(|error| ApiError::conflict(format!("machine {}: {error}", machine.short())))?;
        body_of(sent)
    } else {
        let cluster = api.cluster.as_ref().ok_or_else(ApiError::cannot_forward)?;
        let namespace = namespace
            .map(|name| format!("&namespace={name}"))
            .unwrap_or_default();
        let request = Request::post(format!(
            "/fleet/v2/quadlets/build?machine={machine}{namespace}"
        ));
        let response = cluster.download(&machine, request, body_of(received)).await;
        let response = response.map_err(|error| {
            ApiError::new(
                StatusCode::BAD_GATEWAY,
                format!("machine {}: {error}", machine.short()),
            )
        })?;
        Body::from_stream(response.into_stream())
    };
    let passing = pass_on(FrameReader::new(body), input);
    os::task::spawn(api.closing.clone().run_until_cancelled_owned(passing));
    Ok(Binary(answer))
}
