//! `GET /fleet/v2/units/NAME/versions`: the present and the earlier versions of a unit.

use std::sync::Arc;

use api_types::v2::UnitVersion;
use axum::extract::{Path, State};
use axum::response::Response;
use model::UnitRecord;
use unitfile::{Hash, UnitName};

use crate::Api;
use crate::error::ApiError;
use crate::json;
use crate::v1::convert;

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    let name = UnitName::parse(&name).map_err(|_| ApiError::no_such_unit())?;
    let snapshot = api.read_units(std::slice::from_ref(&name)).await?;
    let unit = snapshot.cluster.units.get(&name);
    let record = UnitRecord::from(unit.ok_or_else(ApiError::no_such_unit)?);
    let hashes: Vec<Hash> = record.unit_files().collect();
    let files = api
        .registry
        .files(&hashes)
        .await
        .map_err(|error| ApiError::registry("reading unit files", &error))?;
    let known = record.versions.as_deref();
    let version = |hash: &Hash| {
        let version = known.and_then(|versions| versions.iter().find(|known| known.hash == *hash));
        Some(UnitVersion {
            hash: hash.to_string(),
            time: version.map_or(0, |version| version.time),
            author: version.map_or_else(String::new, |version| version.author.to_string()),
            options: convert::options(files.get(hash)?),
        })
    };
    let versions: Vec<UnitVersion> = hashes.iter().filter_map(version).collect();
    Ok(json::response(&versions))
}
