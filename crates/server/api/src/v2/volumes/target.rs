//! `/fleet/v2/cluster/backup-target`: where the backups of volumes go, and their key.

use std::sync::Arc;

use api_types::v2::BackupTarget;
use axum::extract::State;
use model::volume::{BACKUP_KEY, BACKUP_TARGET};

use super::failed;
use crate::author::Author;
use crate::credentials::NewValues;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::Json;
use crate::{Api, clock};

/// The kinds of locations. restic would take any other text for a relative path.
const PREFIXES: [&str; 9] = [
    "/", "azure:", "b2:", "gs:", "rclone:", "rest:", "s3:", "sftp:", "swift:",
];

pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Json<BackupTarget>, ApiError> {
    Ok(describe(
        api.volumes()?.backup_target().await.map_err(failed)?,
    ))
}

pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    author: Author,
    body: JsonBody<BackupTarget>,
) -> Result<Json<BackupTarget>, ApiError> {
    let mut target = body.read().await?;
    if !target.repository.is_empty()
        && !PREFIXES
            .iter()
            .any(|prefix| target.repository.starts_with(prefix))
    {
        let message = "expected an absolute path, or a location such as s3:HOST/BUCKET or sftp:USER@HOST:/PATH";
        return Err(ApiError::bad_request(message));
    }
    let volumes = api.volumes()?;
    let present = volumes.backup_target().await.map_err(failed)?;
    if target.key.is_empty() {
        target.key.clone_from(&present.key);
    }
    target.former_keys = present.former_keys;
    target.former_keys.push(present.key);
    target.former_keys.retain(|key| *key != target.key);
    if !target.repository.is_empty() {
        volumes.test_backup_target(&target).await.map_err(failed)?;
    }
    let stored = serde_json::to_vec(&BackupTarget {
        key: String::new(),
        ..target.clone()
    });
    let values = [
        (BACKUP_KEY.to_owned(), target.key.clone().into_bytes()),
        (
            BACKUP_TARGET.to_owned(),
            stored.map_err(ApiError::bad_request)?,
        ),
    ];
    let new = NewValues {
        values: &values,
        set: None,
        author: &author.0,
        now: clock::unix_time(),
    };
    api.credentials()?.set(new).await.map_err(failed)?;
    Ok(describe(target))
}

fn describe(mut target: BackupTarget) -> Json<BackupTarget> {
    target.environment.clear();
    target.former_keys.clear();
    Json::of(&target)
}
