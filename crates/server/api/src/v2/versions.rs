//! `GET /fleet/v2/units/NAME/versions`: the present and the earlier versions of a unit.

use std::sync::Arc;

use api_types::v2::UnitVersion;
use axum::extract::{Path, State};
use model::deployment::Action;
use model::{Cluster, Unit, UnitRecord};
use unitfile::{Hash, UnitFile, UnitName};

use crate::Api;
use crate::error::ApiError;
use crate::response::Json;
use crate::v1::convert;

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<Vec<UnitVersion>>, ApiError> {
    let name = UnitName::parse(&name).map_err(|_| ApiError::no_such_unit())?;
    let snapshot = api.read_units(std::slice::from_ref(&name)).await?;
    let unit = snapshot.cluster.units.get(&name);
    let unit = unit.ok_or_else(ApiError::no_such_unit)?;
    let hashes: Vec<Hash> = UnitRecord::from(unit).unit_files().collect();
    let files = api
        .registry
        .files(&hashes)
        .await
        .map_err(|error| ApiError::registry("reading unit files", &error))?;
    let versions = versions(unit, |hash| files.get(hash).map(|file| &**file)).into_iter();
    let mut versions = Vec::from_iter(versions.map(|(version, _)| version));
    if let Some(set) = unit.set.clone() {
        let described = api.query(move |snapshot| {
            for version in &mut versions {
                version.message =
                    message(snapshot.cluster(), &set, &name, version).unwrap_or_default();
            }
            versions
        });
        versions = described.await?;
    }
    Ok(Json::of(&versions))
}

/// The message of the latest deployment that has given a unit this version and has a message.
fn message(cluster: &Cluster, set: &str, unit: &UnitName, version: &UnitVersion) -> Option<String> {
    let deployments = cluster.sets.get(set)?.deployments.iter();
    let candidates = deployments
        .filter(|deployment| deployment.time <= version.time && !deployment.message.is_empty());
    let with_version = candidates.filter(|deployment| {
        let Some(content) = cluster.deployment_content(deployment) else {
            return false;
        };
        content.units.iter().any(|planned| {
            planned.name == *unit
                && planned.action != Action::Unchanged
                && planned.hash.to_string() == version.hash
        })
    });
    let latest = with_version.max_by_key(|deployment| deployment.number)?;
    Some(latest.message.clone())
}

/// The versions of a unit whose files exist, latest first.
pub(super) fn versions<'a>(
    unit: &Unit,
    find_file: impl Fn(&Hash) -> Option<&'a UnitFile>,
) -> Vec<(UnitVersion, &'a UnitFile)> {
    let (record, history) = (UnitRecord::from(unit), unit.versions.as_deref());
    let describe = |hash: Hash| {
        let file = find_file(&hash)?;
        let entry = history.and_then(|history| history.iter().find(|entry| entry.hash == hash));
        let version = UnitVersion {
            hash: hash.to_string(),
            time: entry.map_or(0, |entry| entry.time),
            author: entry.map_or_else(String::new, |entry| entry.author.to_string()),
            message: String::new(),
            options: convert::options(file),
        };
        Some((version, file))
    };
    record.unit_files().filter_map(describe).collect()
}
