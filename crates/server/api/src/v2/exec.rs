//! `POST /fleet/v2/units/NAME/exec`: runs a command on the machine of a unit.
//!
//! The member that a client reaches finds the machine, records the event, and passes the frames on.

use std::io;
use std::sync::Arc;

use api_types::v2::exec::{Frame, Start};
use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{Request, StatusCode, Uri};
use client::FrameReader;
use futures_util::{StreamExt, stream};
use members::Caller;
use model::{Cluster, Event, MachineId};
use tokio::sync::mpsc::{self, Receiver, Sender};
use unitfile::UnitName;

use crate::Api;
use crate::author::Author;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::response::Binary;

/// How many frames wait in each direction.
pub(super) const QUEUE_LENGTH: usize = 4;

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    query: Query<param::Machine>,
    uri: Uri,
    body: Body,
) -> Result<Binary, ApiError> {
    let unit = UnitName::parse(&name).map_err(|_| ApiError::no_such_unit())?;
    let selected = query
        .first(param::Machine)
        .map(MachineId::parse)
        .transpose();
    let selected = selected.map_err(ApiError::bad_request)?;
    let mut frames = FrameReader::new(body);
    let start = read_start(&mut frames).await?;
    let (this_machine, _) = api.this_machine()?;
    let machine = match (&caller, selected) {
        // a member has checked the request, and has recorded it
        (Caller::Machine(_), Some(machine)) if machine == *this_machine => machine,
        (_, selected) => {
            let units = api.read_units(std::slice::from_ref(&unit)).await?;
            let machine = find_machine(&units.cluster, &unit, selected)?;
            let (request, author) = (
                format!("exec of {}", start.program()),
                Author::of(Some(&caller)),
            );
            let event = Event::requested(&unit, &request, &author.0).on_machine(&machine);
            let recorded = api.registry.record_event(this_machine, event).await;
            recorded.map_err(|error| ApiError::registry("recording an event", &error))?;
            machine
        }
    };
    let (input, received) = mpsc::channel(QUEUE_LENGTH);
    let body = if machine == *this_machine {
        let executor = api.executor.clone().ok_or_else(ApiError::cannot_forward)?;
        let (output, sent) = mpsc::channel(QUEUE_LENGTH);
        let started = executor.exec(unit, start, received, output).await;
        started.map_err(ApiError::conflict)?;
        body_of(sent)
    } else {
        let cluster = api.cluster.as_ref().ok_or_else(ApiError::cannot_forward)?;
        // the queue is empty, and its receiver is alive
        let _ = input.try_send(Frame::Start(start));
        let request = Request::post(format!("{}?machine={machine}", uri.path()));
        let response = cluster.download(&machine, request, body_of(received)).await;
        let response = response.map_err(|error| {
            let message = format!("machine {}: {error}", machine.short());
            ApiError::new(StatusCode::BAD_GATEWAY, message)
        })?;
        Body::from_stream(response.into_stream())
    };
    os::task::spawn(
        api.closing
            .clone()
            .run_until_cancelled_owned(pass_on(frames, input)),
    );
    Ok(Binary(body))
}

/// Returns the machine on which a command of the unit runs.
fn find_machine(
    cluster: &Cluster,
    unit: &UnitName,
    selected: Option<MachineId>,
) -> Result<MachineId, ApiError> {
    if !cluster.units.contains_key(unit) {
        return Err(ApiError::no_such_unit());
    }
    if unit.is_template() {
        return Err(ApiError::conflict(
            "a template does not run; name an instance",
        ));
    }
    let states = cluster.unit_states.get(unit).into_iter().flatten();
    let reporting = Vec::from_iter(states.map(|(machine, _)| machine));
    let target = cluster.targets.get(unit);
    let problem = match (selected, target, &reporting[..]) {
        (Some(machine), ..) if reporting.contains(&&machine) => return Ok(machine),
        (Some(machine), ..) => format!("machine {} does not have it", machine.short()),
        (None, Some(machine), _) | (None, None, &[machine]) => return Ok(machine.clone()),
        (None, None, []) => {
            "it is on no machine; \"fleetctl load\" gives it one without starting it".to_owned()
        }
        (None, None, all) => format!("it is on {} machines; select one with --machine", all.len()),
    };
    Err(ApiError::conflict(problem))
}

pub(super) fn body_of(mut frames: Receiver<Frame>) -> Body {
    let frames = stream::poll_fn(move |context| frames.poll_recv(context));
    Body::from_stream(frames.map(|frame| io::Result::Ok(frame.encode())))
}

async fn read_start(frames: &mut FrameReader<Body>) -> Result<Start, ApiError> {
    match frames.next().await.map_err(ApiError::undecodable_body)? {
        Frame::Start(start) if start.command.iter().any(|word| word.contains('\0')) => {
            Err(ApiError::bad_request("a command cannot contain a NUL byte"))
        }
        Frame::Start(start) => Ok(start),
        _ => Err(ApiError::undecodable_body("the first frame must be \"s\"")),
    }
}

/// Returns when the client has left or is silent. Closing `input` then ends the command.
pub(super) async fn pass_on(mut frames: FrameReader<Body>, input: Sender<Frame>) {
    while let Ok(frame) = frames.next().await
        && input.send(frame).await.is_ok()
    {}
}
