//! Serves the API of a [`TestCluster`] on a unix socket, and records all requests.
//!
//! It answers by itself what a transcript prescribes: faults, and responses with fixed times or
//! certificates.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::{Arc, Mutex};

use api_types::v1;
use api_types::v2::{Event, JournalLine, JournalRequest, LostMachine};
use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures_util::{FutureExt, StreamExt, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use model::glob;
use tokio::net::UnixListener;

use super::cluster::TestCluster;

/// Number of events after which a stream ends with [`Behavior::ShortStreams`].
const SHORT_STREAM: usize = 3;

/// The newest API version that a server supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApiVersion {
    V1,
    V2,
}

/// How the server responds to requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Behavior {
    #[default]
    Normal,
    /// Streams end after their first items.
    ShortStreams,
    /// The server accepts requests and does not respond.
    Silent,
    /// The server responds with this status code and message.
    Error(u16, String),
}

/// The state of a server.
pub(crate) struct ServerState {
    pub(crate) version: ApiVersion,
    pub(crate) behavior: Mutex<Behavior>,
    pub(super) cluster: TestCluster,
    /// Stored events, oldest first.
    pub(crate) events: Mutex<Vec<Event>>,
    /// Lines of the journals, ordered by time.
    pub(crate) journal: Mutex<Vec<String>>,
    pub(crate) lost_machines: Mutex<Vec<LostMachine>>,
    /// Response bodies by path, which replace those of the cluster.
    pub(crate) fixed_responses: Mutex<BTreeMap<String, String>>,
    /// Received requests, as `METHOD PATH`.
    pub(crate) requests: Mutex<Vec<String>>,
}

impl ServerState {
    pub(crate) async fn new(version: ApiVersion) -> Arc<Self> {
        Arc::new(ServerState {
            version,
            behavior: Mutex::default(),
            cluster: TestCluster::new().await,
            events: Mutex::default(),
            journal: Mutex::default(),
            lost_machines: Mutex::default(),
            // the unit files are correct unless the transcript says otherwise
            fixed_responses: Mutex::new([("check".to_owned(), "{}".to_owned())].into()),
            requests: Mutex::default(),
        })
    }
}

/// Starts a server on the socket `path`. It runs until the runtime is shut down.
pub(crate) async fn serve(path: &Path, state: Arc<ServerState>) {
    let listener = UnixListener::bind(path).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let state = Arc::clone(&state);
            let service = service_fn(move |request| {
                respond(request, Arc::clone(&state)).map(Ok::<_, Infallible>)
            });
            let mut http = http1::Builder::new();
            // `fleetctl fd-forward` closes its sending side before it has the response
            http.half_close(true);
            tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
        }
    });
}

async fn respond(request: Request<Incoming>, state: Arc<ServerState>) -> Response {
    let uri = request.uri().to_string();
    let line = format!("{} {uri}", request.method());
    state.requests.lock().unwrap().push(line);
    let (mut head, body) = request.into_parts();
    if state.version == ApiVersion::V1 {
        // fleet 1.0 ignores the size of a page
        head.uri = uri.replace("limit=", "ignored=").parse().unwrap();
    }
    let body = body.collect().await.unwrap().to_bytes();
    let behavior = state.behavior.lock().unwrap().clone();
    match &behavior {
        Behavior::Normal | Behavior::ShortStreams => {}
        Behavior::Silent => std::future::pending().await,
        Behavior::Error(code, message) => return error(*code, message),
    }
    if let Some(path) = uri.strip_prefix("/fleet/v2/")
        && let path = path.trim_end_matches("?diagnose=now")
        && let Some(response) = prescribed_response(path, &body, &state)
    {
        return response;
    }
    let response = state
        .cluster
        .respond(Request::from_parts(head, body.into()))
        .await;
    if behavior == Behavior::ShortStreams {
        return response.map(|body| Body::from_stream(body.into_data_stream().take(1)));
    }
    response
}

fn prescribed_response(path: &str, body: &[u8], state: &ServerState) -> Option<Response> {
    Some(match path {
        _ if state.version == ApiVersion::V1 => {
            (StatusCode::NOT_FOUND, "404 page not found\n").into_response()
        }
        "journal" => journal(&serde_json::from_slice(body).unwrap(), state),
        "lost-machines" => Json(&*state.lost_machines.lock().unwrap()).into_response(),
        _ if path.starts_with("events") => events(path, state),
        _ => state
            .fixed_responses
            .lock()
            .unwrap()
            .get(path)?
            .clone()
            .into_response(),
    })
}

/// The stored events that match the query. With `follow=1` the response has no end.
fn events(path: &str, state: &ServerState) -> Response {
    let query = path.trim_start_matches("events?");
    let number = |name: &str| parameter(query, name).parse::<i64>().ok();
    let parameters: Vec<(&str, &str)> = query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .collect();
    let kinds: Vec<&str> = parameters
        .iter()
        .filter(|(name, _)| *name == "kind")
        .map(|(_, kind)| *kind)
        .collect();
    let subjects: Vec<&(&str, &str)> = parameters
        .iter()
        .filter(|(name, _)| matches!(*name, "unit" | "machine"))
        .collect();
    let concerns = |event: &Event, (name, value): &(&str, &str)| match *name {
        "unit" => {
            let pattern = value.replace("%40", "@").replace("%2A", "*");
            glob::matches(&pattern, &event.unit)
        }
        _ => event.machine_id.starts_with(value) || event.from_machine_id.starts_with(value),
    };
    let after = number("after").unwrap_or(0);
    let since = number("since").unwrap_or(0).unsigned_abs();
    let matching: Vec<String> = state
        .events
        .lock()
        .unwrap()
        .iter()
        .filter(|event| subjects.is_empty() || subjects.iter().any(|one| concerns(event, one)))
        .filter(|event| kinds.is_empty() || kinds.contains(&event.kind.to_string().as_str()))
        .filter(|event| event.revision > after && event.time >= since)
        .map(|event| serde_json::to_string(event).unwrap() + "\n")
        .collect();
    let max_lines = number("lines").map_or(usize::MAX, |lines| usize::try_from(lines).unwrap());
    let first = matching.len().saturating_sub(max_lines);
    let lines = matching[first..].to_vec();
    if !query.contains("follow=1") {
        return lines.concat().into_response();
    }
    match *state.behavior.lock().unwrap() {
        Behavior::ShortStreams => lines
            .into_iter()
            .take(SHORT_STREAM)
            .collect::<String>()
            .into_response(),
        _ => endless(lines.concat()),
    }
}

/// The lines of the journals after the cursors in the request. If it follows them, the response has
/// no end, apart from short streams.
fn journal(request: &JournalRequest, state: &ServerState) -> Response {
    let is_new = |line: &&String| {
        let line: JournalLine = serde_json::from_str(line).unwrap();
        let after = request.after.get(&line.machine_id);
        after.is_none_or(|cursor| line.cursor > *cursor)
    };
    let lines = state.journal.lock().unwrap();
    let mut lines: Vec<String> = lines.iter().filter(is_new).cloned().collect();
    let is_short = matches!(*state.behavior.lock().unwrap(), Behavior::ShortStreams);
    if is_short {
        lines.truncate(SHORT_STREAM);
    }
    lines.push(r#"{"idle":true}"#.to_owned());
    let text = lines.join("\n") + "\n";
    if request.follow && !is_short {
        endless(text)
    } else {
        text.into_response()
    }
}

fn parameter<'a>(query: &'a str, name: &str) -> &'a str {
    let mut parameters = query.split('&').filter_map(|pair| pair.split_once('='));
    let found = parameters.find(|(key, _)| *key == name);
    found.map_or("", |(_, value)| value)
}

/// A response that begins with `text` and stays open.
fn endless(text: String) -> Response {
    let parts = stream::iter([Ok::<_, Infallible>(text)]).chain(stream::pending());
    Response::new(Body::from_stream(parts))
}

fn error(code: u16, message: &str) -> Response {
    let error = v1::ErrorDetail {
        code,
        message: message.to_owned(),
    };
    (
        StatusCode::from_u16(code).unwrap(),
        Json(v1::ErrorBody { error }),
    )
        .into_response()
}
