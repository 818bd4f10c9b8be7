//! `GET /fleet/v2/names/NAME`: the answer for a DNS name, and the reason for it.

use std::sync::Arc;

use api_types::v2::Resolution;
use axum::extract::{Path, State};
use model::names::explain_in;

use crate::Api;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::Json;

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    Path(name): Path<String>,
    query: Query<param::Namespace>,
) -> Result<Json<Resolution>, ApiError> {
    let namespace = query.namespace()?;
    // a label such as `staging--web` names its namespace, which overrides the parameter
    match name.split('.').rfind(|label| label.contains("--")) {
        Some(label) => reach.check(label)?,
        None => reach.check(
            &namespace
                .as_ref()
                .map_or(name.clone(), |namespace| namespace.prefixed(&name)),
        )?,
    }
    let resolution =
        api.query(move |snapshot| explain_in(snapshot.cluster(), namespace.as_ref(), &name));
    Ok(Json::of(&resolution.await?))
}
