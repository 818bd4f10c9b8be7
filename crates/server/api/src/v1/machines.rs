//! `/fleet/v1/machines`: the members of the cluster and their metadata.

use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v1;
use axum::extract::State;
use axum::http::header;
use model::MachineId;
use model::limits::{METADATA_KEY, METADATA_VALUE, REQUEST_BODY};
use records::{MetadataChange, RecordKind};
use serde::Deserialize;

use super::convert;
use crate::Api;
use crate::error::ApiError;
use crate::json::{self, Object, from_fields};
use crate::judge::Judge;
use crate::page_cache::Connection;
use crate::page_token::PageToken;
use crate::query::{Query, param};
use crate::request::JsonBody;
use crate::response::{ContentType, Json, NoContent};

/// `GET /fleet/v1/machines`
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    connection: Connection,
    query: Query<param::Page>,
) -> Result<Json<v1::MachinePage>, ApiError> {
    let page =
        PageToken::from_query(query.pairs(), api.page_size).map_err(ApiError::bad_request)?;
    let read = api.list(
        &[RecordKind::Machines, RecordKind::Metadata],
        convert::machines,
    );
    let (machines, next_page_token) = api
        .machine_pages
        .page(connection, page, String::new(), read)
        .await?;
    Ok(Json::of(&v1::MachinePage {
        machines,
        next_page_token,
    }))
}

/// `PATCH /fleet/v1/machines` sets and removes metadata. All operations are validated before the
/// first one is applied.
pub(crate) async fn patch(
    State(api): State<Arc<Api>>,
    judge: Judge,
    body: JsonBody<Vec<MetadataOperation>>,
) -> Result<(ContentType, NoContent), ApiError> {
    let operations = body.read_with(REQUEST_BODY.max, |body| {
        let operations: Option<Vec<Object<_>>> =
            json::decode(body).map_err(ApiError::bad_request)?;
        Ok(Vec::from_iter(
            operations
                .into_iter()
                .flatten()
                .map(|Object(operation)| operation),
        ))
    });
    let changes = operations
        .await?
        .into_iter()
        .map(MetadataOperation::into_change)
        .collect::<Result<Vec<_>, _>>()?;
    let edits = changes.iter().map(
        |MetadataChange {
             machine,
             key,
             value,
         }| {
            Edit::Metadata(
                machine.clone(),
                key.clone(),
                value.clone().unwrap_or_default(),
            )
        },
    );
    judge.admit(Change::of(edits)).await?;
    api.registry
        .change_metadata(&changes)
        .await
        .map_err(|error| ApiError::registry("setting metadata", &error))?;
    let headers = [(header::CONTENT_TYPE, "application/json")];
    Ok((headers, NoContent))
}

/// A change of a machine's metadata.
#[derive(Debug, Default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MetadataPatch"))]
pub(crate) struct MetadataOperation {
    /// `add`, `replace` or `remove`.
    op: String,
    /// `/MACHINE/metadata/KEY`.
    path: String,
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    value: MetadataValue,
}

/// fleet 1.0 expects `{"value":"x"}`, its documentation says `"x"`. Both are accepted.
#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a string, or an object with a string \"value\""
)]
enum MetadataValue {
    Text(String),
    Wrapped(Object<WrappedValue>),
}

#[derive(Debug, Default)]
struct WrappedValue(String);

impl Default for MetadataValue {
    fn default() -> Self {
        MetadataValue::Text(String::new())
    }
}

from_fields! {
    MetadataOperation {
        "op" => op,
        "path" => path,
        "value" => value,
    }
    WrappedValue {
        "value" => 0,
    }
}

impl MetadataOperation {
    fn into_change(self) -> Result<MetadataChange, ApiError> {
        let removes = match self.op.as_str() {
            "add" | "replace" => false,
            "remove" => true,
            _ => {
                let message = "invalid op: expect add, remove, or replace";
                return Err(ApiError::bad_request(message));
            }
        };
        let (machine, key) = parse_path(&self.path)
            .ok_or_else(|| ApiError::bad_request("machine metadata path invalid"))?;
        let (MetadataValue::Text(value) | MetadataValue::Wrapped(Object(WrappedValue(value)))) =
            self.value;
        if !removes {
            METADATA_KEY
                .check(key.len())
                .and(METADATA_VALUE.check(value.len()))
                .map_err(ApiError::too_large)?;
        }
        if !removes && value.is_empty() {
            let message = "invalid value: add and replace require a value";
            return Err(ApiError::bad_request(message));
        }
        Ok(MetadataChange {
            machine,
            key: key.to_owned(),
            // an empty value hides the one in the machine's own configuration
            value: Some(if removes { String::new() } else { value }),
        })
    }
}

/// Parses `/MACHINE/metadata/KEY`.
fn parse_path(path: &str) -> Option<(MachineId, &str)> {
    let (machine, key) = path.strip_prefix('/')?.split_once("/metadata/")?;
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    if key.is_empty() || !key.chars().all(is_valid) {
        return None;
    }
    Some((MachineId::parse(machine).ok()?, key))
}
