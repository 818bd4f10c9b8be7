//! `GET /fleet/v2/duplicates`: machines that cannot join because another one has the same machine
//! ID.
//!
//! The list has two sources. A clone of a member, which also has its certificate, reports itself
//! directly to each member. Any other duplicate writes a record.

use std::sync::Arc;

use api_types::v1;
use axum::extract::State;

use crate::Api;
use crate::error::ApiError;
use crate::response::Json;

pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Json<Vec<v1::Machine>>, ApiError> {
    let duplicates = api.registry.duplicates().await;
    let mut machines: Vec<v1::Machine> = duplicates
        .map_err(|error| ApiError::registry("reading duplicates", &error))?
        .into_iter()
        .map(|machine| v1::Machine {
            id: machine.id.to_string(),
            primary_ip: machine.address,
            metadata: machine.metadata,
        })
        .collect();
    let cluster = api.cluster.iter();
    let clones = cluster.flat_map(|cluster| cluster.connector.instances().copies());
    for (id, address) in clones {
        let (id, primary_ip) = (id.to_string(), address.to_string());
        machines.retain(|machine| (&machine.id, &machine.primary_ip) != (&id, &primary_ip));
        machines.push(v1::Machine {
            id,
            primary_ip,
            ..v1::Machine::default()
        });
    }
    Ok(Json::of(&machines))
}
