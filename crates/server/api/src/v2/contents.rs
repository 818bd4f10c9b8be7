//! `/fleet/v2/contents`: uploads and downloads the files of units, and lists their copies.
//!
//! A content is the bytes of one file, and a manifest lists the files of a unit. Both are named by
//! their SHA-256. A machine has a copy if it has the manifest with all its contents.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{ManifestCopies, MissingContent, Upload};
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use file_store::{Contents, Error};
use futures_util::StreamExt;
use futures_util::future::join_all;
use model::content::{Content, Digest};
use model::files::{Manifest, manifests};
use model::{Cluster, Rollout};
use records::RecordKind;
use tokio::time::timeout;
use unitfile::UnitFile;

use crate::Api;
use crate::error::ApiError;
use crate::query::{Parameters, Query, param};
use crate::request::{JsonBody, read_body};
use crate::response::{Binary, Json, NoContent};

/// How long a download waits while this machine fetches the contents. The next request continues.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// `GET /fleet/v2/contents` lists the manifests that unit files name, with their copies.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
) -> Result<Json<Vec<ManifestCopies>>, ApiError> {
    Ok(Json::of(&api.manifest_copies().await?))
}

/// `PUT /fleet/v2/contents/{manifest}?size=N` begins or continues an upload.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    Path(digest): Path<String>,
    query: Query<param::Size>,
) -> Result<Json<Upload>, ApiError> {
    let digest = parse_digest(&digest)?;
    let size = query.first(param::Size).and_then(|size| size.parse().ok());
    let size = size.ok_or_else(|| ApiError::bad_request("expected size=BYTES of the manifest"))?;
    let upload = api.contents()?.upload(Content { digest, size }).await?;
    Ok(Json::of(&upload))
}

/// `POST /fleet/v2/contents/{manifest}/upload` stores parts of contents.
pub(crate) async fn upload(
    State(api): State<Arc<Api>>,
    Path(digest): Path<String>,
    body: Body,
) -> Result<NoContent, ApiError> {
    let (digest, parts) = (parse_digest(&digest)?, read_body(body).await?);
    api.contents()?.receive(digest, parts).await?;
    Ok(NoContent)
}

/// `GET /fleet/v2/contents/{manifest}` returns a manifest as parts.
pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path(digest): Path<String>,
    query: Query<param::Local>,
) -> Result<Binary, ApiError> {
    let (digest, contents) = (parse_digest(&digest)?, api.contents()?);
    fetch_unless_local(&query, contents.fetch_manifest(digest)).await?;
    let manifest = contents.find(digest).await;
    let manifest =
        manifest.ok_or_else(|| ApiError::not_found("manifest is not on this machine"))?;
    Ok(parts(
        &api,
        contents,
        vec![MissingContent::new(manifest, 0)],
    ))
}

/// `POST /fleet/v2/contents/{manifest}/download` returns the contents in the body as parts.
pub(crate) async fn download(
    State(api): State<Arc<Api>>,
    Path(digest): Path<String>,
    query: Query<param::Local>,
    body: JsonBody<Vec<MissingContent>>,
) -> Result<Binary, ApiError> {
    let (digest, contents) = (parse_digest(&digest)?, api.contents()?);
    let wanted = body.read().await?;
    fetch_unless_local(&query, contents.fetch(digest)).await?;
    Ok(parts(&api, contents, wanted))
}

/// Runs `fetch`, which gets missing data from other machines, unless the request has `local=1`.
/// Machines set that when they ask each other, so that no two wait for one another.
async fn fetch_unless_local(
    query: &Query<impl Parameters>,
    fetch: impl Future<Output = Result<Manifest, Error>>,
) -> Result<(), ApiError> {
    if !query.is_on(param::Local) {
        let message = "this machine is still fetching the files: try again";
        let fetched = timeout(FETCH_TIMEOUT, Box::pin(fetch)).await;
        fetched.map_err(|_| ApiError::new(StatusCode::GATEWAY_TIMEOUT, message))??;
    }
    Ok(())
}

fn parts(api: &Api, contents: &Contents, wanted: Vec<MissingContent>) -> Binary {
    let parts = contents.read(wanted).map(Ok::<_, Infallible>);
    let body = Body::from_stream(parts.take_until(api.closing.clone().cancelled_owned()));
    Binary(body)
}

fn parse_digest(text: &str) -> Result<Digest, ApiError> {
    text.parse().map_err(ApiError::bad_request)
}

/// The results of [`Api::require_files`], by manifest.
pub(crate) struct CheckedFiles(BTreeMap<Digest, Result<(), ApiError>>);

impl CheckedFiles {
    /// Why one of the unit files may not be written.
    pub(crate) fn refusal(&self, file: &UnitFile) -> Option<ApiError> {
        manifests(file).find_map(|manifest| self.0.get(&manifest)?.clone().err())
    }
}

impl Api {
    fn contents(&self) -> Result<&Contents, ApiError> {
        let message = "this server keeps no files";
        let contents = self.contents.as_ref();
        contents.ok_or_else(|| ApiError::new(StatusCode::NOT_IMPLEMENTED, message))
    }

    /// Checks that the files of new versions are on enough machines, right before these are written.
    pub(crate) async fn require_files<'a>(
        &self,
        files: impl Iterator<Item = &'a UnitFile>,
    ) -> CheckedFiles {
        let manifests: BTreeSet<Digest> = files.flat_map(manifests).collect();
        let check = async |manifest| Ok(self.contents()?.require(manifest).await?);
        let results = join_all(manifests.iter().copied().map(check)).await;
        CheckedFiles(manifests.into_iter().zip(results).collect())
    }

    /// Returns the manifests that unit files name, with their copies.
    pub(crate) async fn manifest_copies(&self) -> Result<Vec<ManifestCopies>, ApiError> {
        let Some(contents) = &self.contents else {
            return Ok(Vec::new());
        };
        // a cluster without files is spared the reading of its units
        if self
            .list(&[RecordKind::Files], named_manifests)
            .await?
            .is_empty()
        {
            return Ok(Vec::new());
        }
        let kinds = [RecordKind::Files, RecordKind::Units];
        let mut manifests = self.list(&kinds, named_manifests).await?;
        let copies = self.registry.copies().await;
        let copies = copies.map_err(|error| ApiError::registry("reading copies", &error))?;
        for entry in &mut manifests {
            let (holders, problems) = (
                copies.holders(&entry.manifest),
                copies.problems(&entry.manifest),
            );
            entry.machines = holders.map(ToString::to_string).collect();
            entry.problems = problems
                .map(|(machine, problem)| (machine.to_string(), problem.to_owned()))
                .collect();
            entry.desired = contents.desired_copies(&copies);
        }
        Ok(manifests)
    }
}

/// The services that name a manifest, in their present version or in an earlier version.
#[derive(Default)]
struct ManifestUsers {
    present: BTreeSet<String>,
    earlier: BTreeSet<String>,
}

/// The manifests that unit files name, with their services and without their copies.
fn named_manifests(cluster: &Cluster) -> Vec<ManifestCopies> {
    let files = cluster.files.iter();
    let mut by_file = BTreeMap::from_iter(
        files.map(|(hash, record)| (*hash, Vec::from_iter(manifests(&record.file)))),
    );
    by_file.retain(|_, named| !named.is_empty());
    if by_file.is_empty() {
        return Vec::new();
    }
    let mut users: BTreeMap<Digest, ManifestUsers> = by_file
        .values()
        .flatten()
        .map(|manifest| (*manifest, ManifestUsers::default()))
        .collect();
    for unit in cluster.units.values() {
        let service = || Rollout::service(&unit.name).to_string();
        for manifest in by_file.get(&unit.hash).into_iter().flatten() {
            users
                .entry(*manifest)
                .or_default()
                .present
                .insert(service());
        }
        for version in unit.versions.iter().flat_map(|versions| &versions.earlier) {
            for manifest in by_file.get(&version.hash).into_iter().flatten() {
                users
                    .entry(*manifest)
                    .or_default()
                    .earlier
                    .insert(service());
            }
        }
    }
    let describe = |(manifest, users): (Digest, ManifestUsers)| ManifestCopies {
        manifest,
        units: Vec::from_iter(users.present),
        earlier_versions: Vec::from_iter(users.earlier),
        machines: Vec::new(),
        desired: 0,
        problems: BTreeMap::new(),
    };
    users.into_iter().map(describe).collect()
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let status = match &error {
            _ if error.is_out_of_space() => StatusCode::INSUFFICIENT_STORAGE,
            Error::Malformed(_) | Error::InvalidManifest { .. } => StatusCode::BAD_REQUEST,
            Error::Mismatch(_) | Error::Gap(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Error::TooFewCopies { .. } => StatusCode::CONFLICT,
            Error::Unavailable(_) => StatusCode::NOT_FOUND,
            Error::NoRecords => return ApiError::not_connected(),
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ApiError::new(status, error)
    }
}
