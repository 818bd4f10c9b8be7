//! `POST /fleet/v2/cluster/check`: has the members try the paths between them. Without a leader,
//! they try only the cluster's port.
//!
//! The check has two steps: each member opens a test port (`listen`), and then connects to other
//! members (`connect`). The crate `path-check` chooses the connections and judges the outcomes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::PathCheck;
use axum::extract::State;
use axum::http::Request;
use futures_util::future::join_all;
use members::{ClusterHandle, host_and_port, open_test_port};
use model::MachineId;
use path_check::{Attempts, Host, Outcomes, TestPort};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::Api;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::{Json, Opaque};

/// Maximum time for the records, and for a member to open its port.
const PREPARATION: Duration = Duration::from_secs(5);
/// Maximum size of a member's answer.
const MAX_BYTES: usize = 8 << 20;

pub(crate) async fn check(State(api): State<Arc<Api>>) -> Result<Json<PathCheck>, ApiError> {
    let (cluster, mut hosts) = (api.cluster()?, hosts(&api).await);
    let ports = join_all(hosts.iter().map(|host| listen_on(cluster, host))).await;
    for (host, port) in hosts.iter_mut().zip(ports) {
        match port {
            Ok(port) => host.test_port = Some(port),
            Err(error) => host.error = Some(error.to_string()),
        }
    }
    let all = hosts.iter().enumerate();
    let outcomes = join_all(
        all.map(|(index, host)| connect_from(cluster, host, path_check::attempts(&hosts, index))),
    )
    .await;
    for (host, outcomes) in hosts.iter_mut().zip(outcomes) {
        match outcomes {
            Ok(outcomes) => host.outcomes = outcomes,
            Err(error) => host.error = Some(error.to_string()),
        }
    }
    Ok(Json::of(&path_check::judge(&hosts)))
}

pub(crate) async fn listen(State(api): State<Arc<Api>>) -> Result<Json<Opaque>, ApiError> {
    api.cluster()?;
    Ok(Json::of(&open_test_port().map_err(ApiError::conflict)?).opaque())
}

pub(crate) async fn connect(
    State(api): State<Arc<Api>>,
    body: JsonBody<Opaque>,
) -> Result<Json<Opaque>, ApiError> {
    let (cluster, attempts) = (api.cluster()?, body.read_as().await?);
    Ok(Json::of(&cluster.try_paths(attempts).await).opaque())
}

async fn hosts(api: &Api) -> Vec<Host> {
    let mut members = Vec::from_iter(api.members().into_iter().map(|(id, member)| Host {
        id: id.to_string(),
        member: host_and_port(&member),
        name: if member.hostname.is_empty() {
            id.short().to_owned()
        } else {
            member.hostname
        },
        ..Host::default()
    }));
    members.sort_by_cached_key(|host| host.name.clone());
    let mut hosts = members.clone();
    let with_records = api.query(move |snapshot| {
        path_check::add_records(&mut hosts, snapshot.cluster());
        hosts
    });
    let with_records = timeout(PREPARATION, with_records).await;
    with_records.ok().and_then(Result::ok).unwrap_or(members)
}

async fn listen_on(cluster: &ClusterHandle, host: &Host) -> io::Result<TestPort> {
    if host.id == cluster.machine.as_str() {
        return open_test_port();
    }
    timeout(PREPARATION, ask(cluster, host, "listen", Vec::new())).await?
}

async fn connect_from(
    cluster: &ClusterHandle,
    host: &Host,
    attempts: Attempts,
) -> io::Result<Outcomes> {
    if host.error.is_some() {
        Ok(Outcomes::default())
    } else if host.id == cluster.machine.as_str() {
        Ok(cluster.try_paths(attempts).await)
    } else {
        ask(cluster, host, "connect", serde_json::to_vec(&attempts)?).await
    }
}

async fn ask<T: DeserializeOwned>(
    cluster: &ClusterHandle,
    host: &Host,
    step: &str,
    body: Vec<u8>,
) -> io::Result<T> {
    let id = MachineId::parse(&host.id).map_err(io::Error::other)?;
    let request = Request::post(format!("/fleet/v2/cluster/check/{step}"));
    cluster
        .request(&id, request, body)
        .await?
        .json(MAX_BYTES)
        .await
}
