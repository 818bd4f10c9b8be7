//! `PUT /fleet/v2/cluster/preferred-network`: tells all members in which network to choose their
//! addresses. A machine that joins later inherits it from the member that admits it.

use std::sync::Arc;

use api_types::v2::PreferredNetwork;
use axum::extract::State;
use records::{MemberRecord, RecordKind};

use crate::Api;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::NoContent;

pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    body: JsonBody<PreferredNetwork>,
) -> Result<NoContent, ApiError> {
    let records = &api.cluster()?.records;
    let PreferredNetwork { network } = body.read_small().await?;
    let cluster = api.read_records(&[RecordKind::Machines]).await?;
    if let Some(network) = network {
        path_check::ensure_shared(cluster.machines.values(), network)
            .map_err(ApiError::conflict)?;
    }
    let failed = |error| ApiError::registry("changing the members", &error);
    let change = |member: &MemberRecord| {
        Some(MemberRecord {
            preferred_network: network,
            ..member.clone()
        })
    };
    for id in records
        .read_access_list()
        .await
        .map_err(failed)?
        .members
        .keys()
    {
        records.update_member(id, change).await.map_err(failed)?;
    }
    Ok(NoContent)
}
