//! What the cluster can do while some of its machines run an earlier release.
//!
//! A handler that needs a protocol on all machines calls [`require`]. An earlier machine may become
//! the leader at any time, and would ignore the new record.

use std::sync::Arc;

use api_types::v2::{Capabilities, Unsupported};
use axum::extract::State;
use axum::http::StatusCode;
use model::Cluster;
use records::RecordKind;

use crate::Api;
use crate::error::ApiError;
use crate::response::Json;

/// `GET /fleet/v2/capabilities`
pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Json<Capabilities>, ApiError> {
    Ok(Json::of(&api.capabilities().await?))
}

/// Refuses `feature` with 409 unless all machines support `protocol`.
pub(crate) fn require(cluster: &Cluster, protocol: u32, feature: &str) -> Result<(), Unsupported> {
    Capabilities::of(cluster).require(protocol, feature)
}

/// Refuses with 501, after which fleetctl does the work itself.
pub(crate) fn left_to_client(unsupported: Unsupported) -> ApiError {
    ApiError::new(StatusCode::NOT_IMPLEMENTED, unsupported)
}

/// Whether this version of fleetctl guards sticky units itself, and does not pass `--sticky` on.
pub(crate) fn guards_sticky_units(fleetctl: Option<&str>) -> bool {
    fleetctl.is_some_and(|version| version.starts_with("1.4."))
}

impl Api {
    /// Reads the machines, and returns what all of them support.
    pub(crate) async fn capabilities(&self) -> Result<Capabilities, ApiError> {
        Ok(Capabilities::of(
            &self.read_records(&[RecordKind::Machines]).await?,
        ))
    }
}

impl From<Unsupported> for ApiError {
    fn from(unsupported: Unsupported) -> Self {
        ApiError::conflict(unsupported)
    }
}
