//! `GET /livez` and `GET /readyz`: health checks, named as in Kubernetes and etcd.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;

use super::Api;

const OK: &str = "ok\n";

/// Succeeds whenever fleetd answers, even without etcd: restarting fleetd would not help then.
pub(super) async fn live() -> &'static str {
    OK
}

/// Succeeds if the API can serve requests. Otherwise the body has the reason.
pub(super) async fn ready(State(api): State<Arc<Api>>) -> (StatusCode, String) {
    let not_ready = |reason: &str| (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n"));
    if !(api.is_connected)() {
        return not_ready("this machine is not a member of the cluster: see the log of fleetd");
    }
    match api.check_registry().await {
        Ok(_) => (StatusCode::OK, OK.to_owned()),
        Err(error) => not_ready(&error.message),
    }
}
