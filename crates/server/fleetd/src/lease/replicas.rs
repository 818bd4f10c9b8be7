//! Sends snapshots to the replicas while fleetd is down, on the port at which they expect fleetd.
//!
//! If that fails, the writers are paused, so that the replicas do not fall further behind. The machine
//! may die, or its fleetd may never return.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api_types::v1::{ErrorBody, ErrorDetail};
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Json, Router};
use members::{Caller, ThisMember};
use model::volume::VolumeName;
use records::{RecordKind, Registry};
use tokio::time::{Instant, sleep};
use volumes::{Replication, SnapshotSender};

use super::handoff::Handoff;
use super::renewal::Grants;

const RECORDS: [RecordKind; 2] = [RecordKind::Volumes, RecordKind::Replicas];

const INTERVAL: Duration = Duration::from_millis(50);
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);

/// How long the port stays free after fleetd has ended, for a successor that starts at once.
const FREE_TIME: Duration = Duration::from_millis(300);

/// The same after a start that has failed. It is longer than `RestartSec=`, because an earlier release
/// does not wait for the port.
const FREE_TIME_AFTER_FAILURE: Duration = Duration::from_secs(2);

/// For how long a volume may be written without any replica receiving its snapshots. The replicas need
/// a few seconds to connect again.
const MAX_UNREPLICATED: Duration = Duration::from_secs(5);

pub(super) async fn serve(handoff: &Handoff, registry: &Registry, grants: &Grants) -> Infallible {
    let (sender, ended_at) = (Arc::new(SnapshotSender::default()), Instant::now());
    let mut fleetd = fleetd_process(&handoff.lock);
    let (mut free_since, mut free_time) = (ended_at, FREE_TIME);
    let volumes = replicated_volumes(handoff, registry).await;
    let mut sent_at = BTreeMap::from_iter(volumes.iter().map(|name| (name, ended_at)));
    let mut member: Option<ThisMember> = None;
    while !volumes.is_empty() {
        let latest = fleetd_process(&handoff.lock);
        if latest != fleetd {
            free_time = FREE_TIME_AFTER_FAILURE;
        }
        if latest != fleetd || Path::new("/proc").join(&latest).exists() {
            (fleetd, free_since, member) = (latest, Instant::now(), None);
        } else if member.is_none() && free_since.elapsed() >= free_time {
            (free_since, member) = (Instant::now(), open_port(handoff, &sender));
        }
        for (name, time) in &mut sent_at {
            if sender.is_sending(name) {
                *time = Instant::now();
            }
        }
        if let Some((name, _)) = sent_at
            .iter()
            .find(|(_, time)| time.elapsed() > MAX_UNREPLICATED)
        {
            tracing::warn!(volume = %name, "no replica gets the writes: pausing them until fleetd is back");
            match grants.guard.pause_writers((grants.uptime)()) {
                Ok(()) => sent_at.clear(),
                Err(error) => tracing::error!(%error, "cannot pause the writers"),
            }
        }
        sleep(INTERVAL).await;
    }
    std::future::pending().await
}

/// Waits until a replica of each volume has all writes so far, or no replica can get them.
pub(super) async fn flush(handoff: &Handoff, registry: &Registry) {
    for name in replicated_volumes(handoff, registry).await {
        let state = match SnapshotSender::take_snapshot(&name).await {
            Ok(state) => state,
            Err(error) => {
                tracing::warn!(volume = %name, "cannot send the last writes: {error:#}");
                continue;
            }
        };
        while let Ok(cluster) = registry.snapshot(&RECORDS).await
            && matches!(
                Replication::judge(&cluster.volumes, &name, state, 1),
                Replication::InProgress | Replication::Failing
            )
        {
            sleep(FLUSH_INTERVAL).await;
        }
    }
}

/// The process ID of the latest fleetd. It takes its lock before it opens the port.
fn fleetd_process(lock: &Path) -> String {
    let text = std::fs::read_to_string(lock).unwrap_or_default();
    text.trim().to_owned()
}

/// The volumes of this machine that could fail over.
async fn replicated_volumes(handoff: &Handoff, registry: &Registry) -> Vec<VolumeName> {
    loop {
        if let Ok(cluster) = registry.snapshot(&RECORDS).await {
            let records = &cluster.volumes;
            let held = records.all.iter().filter(|(name, record)| {
                record.machine == handoff.machine && records.replicas_of(name).next().is_some()
            });
            return held.map(|(name, _)| name.clone()).collect();
        }
        sleep(INTERVAL).await;
    }
}

fn open_port(handoff: &Handoff, sender: &Arc<SnapshotSender>) -> Option<ThisMember> {
    let (address, port) = (handoff.cluster_listen, handoff.cluster_port);
    let opened = ThisMember::open(&handoff.identity, &handoff.machine, address, port);
    let member = opened
        .inspect_err(|error| tracing::warn!(%error, "cannot serve the replicas"))
        .ok()??;
    let router = Router::new()
        .route(volumes::SESSION_PATH, post(session))
        .fallback(async || refusal("its fleetd is restarting"));
    member.port.serve_api(router.with_state(Arc::clone(sender)));
    Some(member)
}

async fn session(
    State(sender): State<Arc<SnapshotSender>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<BTreeMap<String, String>>,
    input: Body,
) -> Response {
    let session = query.get("session").map(|text| serde_json::from_str(text));
    let (Caller::Machine(machine), Some(Ok(session))) = (caller, session) else {
        return refusal("its fleetd is restarting");
    };
    match sender.serve(session, machine, input).await {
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
