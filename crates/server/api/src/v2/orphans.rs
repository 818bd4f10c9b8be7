//! `GET /fleet/v2/orphans`: units that machines run although the registry has no record of them.

use std::sync::Arc;

use api_types::v2::Orphan;
use axum::extract::State;
use model::Cluster;
use records::RecordKind;

use crate::Api;
use crate::error::ApiError;
use crate::reach::Reach;
use crate::response::Json;
use crate::v1::convert;

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
) -> Result<Json<Vec<Orphan>>, ApiError> {
    let kinds = [
        RecordKind::Destroyed,
        RecordKind::Files,
        RecordKind::Schedule,
        RecordKind::States,
        RecordKind::Units,
    ];
    let mut found = api.list(&kinds, orphans).await?;
    found.retain(|orphan| reach.contains(&orphan.name));
    Ok(Json::of(&found))
}

fn orphans(cluster: &Cluster) -> Vec<Orphan> {
    cluster
        .orphans()
        .map(|(unit, machine, state)| {
            let file = cluster.files.get(&state.hash);
            Orphan {
                name: unit.to_string(),
                machine_id: machine.to_string(),
                desired_state: state.current_state.into(),
                options: file
                    .map(|record| convert::options(&record.file))
                    .unwrap_or_default(),
            }
        })
        .collect()
}
