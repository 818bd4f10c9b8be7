//! Answers on the cluster's port while no fleetd runs: it sends snapshots to the replicas, tells
//! other fronts which ports the units still have, and passes the requests of store logins on.
//!
//! This code runs in `fleet:lease.service`, which renews the machine's lease while fleetd restarts.
//! Only one process can listen on the port, so the service closes it as soon as a new fleetd has
//! written its process ID to the lock file. If that fleetd ends, the service opens the port again.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api_types::v1::{ErrorBody, ErrorDetail};
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use front::RouteKeeper;
use members::{Caller, RemoteMembers, ThisMember};
use tokio::time::{Instant, sleep};
use volumes::SnapshotSender;

use super::MAX_ABSENCE;
use super::handoff::Handoff;

const INTERVAL: Duration = Duration::from_millis(50);

/// How long the port stays free after fleetd has ended, for a successor that starts at once.
const FREE_TIME: Duration = Duration::from_millis(300);

/// How long after the end of fleetd a machine without replicated volumes opens the port for its
/// front. The routes of other fronts stay valid for longer than this.
const FRONT_DELAY: Duration = Duration::from_secs(4);

const RESTARTING: &str = "its fleetd is restarting";

/// What the port serves.
pub(super) struct Services {
    pub(super) sender: Arc<SnapshotSender>,
    /// Whether the machine holds a replicated volume.
    pub(super) has_replicas: AtomicBool,
    pub(super) routes: Option<RouteKeeper>,
}

/// Listens on the port whenever it is needed and no fleetd runs. Returns when a fleetd has run for
/// minutes without replacing this service, as a fleetd does that cannot join.
pub(super) async fn serve(handoff: &Handoff, services: &Arc<Services>) {
    let ended_at = Instant::now();
    let is_needed = || {
        let has_front = || services.routes.as_ref().is_some_and(RouteKeeper::has_front);
        services.has_replicas.load(Ordering::Relaxed)
            || (ended_at.elapsed() > FRONT_DELAY && has_front())
    };
    let mut known_pid = fleetd_process(&handoff.lock);
    let mut started_at = ended_at;
    let mut free_since = ended_at;
    let mut member: Option<ThisMember> = None;
    loop {
        let (pid, now) = (fleetd_process(&handoff.lock), Instant::now());
        let has_started = pid != known_pid;
        if has_started {
            known_pid.clone_from(&pid);
            started_at = now;
        }
        let fleetd_needs_port = has_started || Path::new("/proc").join(&pid).exists();
        if fleetd_needs_port {
            if started_at.elapsed() > 2 * MAX_ABSENCE {
                return;
            }
            // dropping the member closes the port
            member = None;
            free_since = now;
        } else if member.is_none() && free_since.elapsed() >= FREE_TIME && is_needed() {
            member = open(handoff, services);
            // if that has failed, wait for `FREE_TIME` before the next attempt
            free_since = now;
        }
        sleep(INTERVAL).await;
    }
}

/// The process ID of the latest fleetd. It takes its lock before it opens the port.
pub(super) fn fleetd_process(lock: &Path) -> String {
    let text = std::fs::read_to_string(lock).unwrap_or_default();
    text.trim().to_owned()
}

fn open(handoff: &Handoff, services: &Arc<Services>) -> Option<ThisMember> {
    let (address, port) = (handoff.cluster_listen, handoff.cluster_port);
    let opened = ThisMember::open(&handoff.identity, &handoff.machine, address, port);
    let member = opened
        .inspect_err(|error| tracing::warn!(%error, "cannot answer on the cluster's port"))
        .ok()??;
    member.port.require_machine_name();
    let others = RemoteMembers::load(&handoff.identity, &handoff.machine);
    member.port.relay_gateway(others.unwrap_or_default());
    let router = Router::new()
        .route(volumes::SESSION_PATH, post(session))
        .route(front::ANSWER_PATH, get(held_ports))
        .fallback(async || refusal(RESTARTING));
    member
        .port
        .serve_api(router.with_state(Arc::clone(services)));
    Some(member)
}

async fn held_ports(
    State(services): State<Arc<Services>>,
    Extension(caller): Extension<Caller>,
) -> Response {
    let (Caller::Machine(_), Some(routes)) = (caller, &services.routes) else {
        return refusal(RESTARTING);
    };
    match routes.answer().await {
        Ok(answer) => Json(answer).into_response(),
        Err(error) => refusal(&error.to_string()),
    }
}

async fn session(
    State(services): State<Arc<Services>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<BTreeMap<String, String>>,
    input: Body,
) -> Response {
    let session = query.get("session").map(|text| serde_json::from_str(text));
    let (Caller::Machine(machine), Some(Ok(session))) = (caller, session) else {
        return refusal(RESTARTING);
    };
    match services.sender.serve(session, machine, input).await {
        Ok(output) => output.into_response(),
        Err(error) => refusal(&format!("{error:#}")),
    }
}

fn refusal(message: &str) -> Response {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let error = ErrorDetail {
        code: status.as_u16(),
        message: message.to_owned(),
    };
    (status, Json(ErrorBody { error })).into_response()
}
