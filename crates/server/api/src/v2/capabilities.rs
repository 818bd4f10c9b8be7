//! `GET /fleet/v2/capabilities`: the protocols that this daemon and all machines support.
//!
//! A handler that needs a new protocol on all machines calls [`Capabilities::require`], which refuses
//! with 409. A machine of the previous release may become the leader at any time, and would ignore
//! the new record.

use std::sync::Arc;

use api_types::v2::{Capabilities, Unsupported};
use axum::extract::State;
use records::RecordKind;

use crate::Api;
use crate::error::ApiError;
use crate::response::Json;

pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Json<Capabilities>, ApiError> {
    let cluster = api.read_records(&[RecordKind::Machines]).await?;
    Ok(Json::of(&Capabilities::of(&cluster)))
}

impl From<Unsupported> for ApiError {
    fn from(unsupported: Unsupported) -> Self {
        ApiError::conflict(unsupported)
    }
}
