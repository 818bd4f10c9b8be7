//! `/fleet/v2/operations`: the records of `scale` and `rebalance`, which the leader carries out.

use std::sync::Arc;

use api_types::v2;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use model::Cluster;
use model::operation::{Operation, Step};
use model::protocol::OPERATIONS;
use records::RecordKind;

use super::stream::{LineSource, streaming_response};
use crate::author::Author;
use crate::error::ApiError;
use crate::mirror::MirrorHandle;
use crate::request::QueryParameters;
use crate::snapshot::Snapshot;
use crate::{Api, clock, json};

/// `GET /fleet/v2/operations`
pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Response, ApiError> {
    let operations = api
        .read_records(&[RecordKind::Operations])
        .await?
        .operations;
    let described = operations
        .iter()
        .map(|(subject, it)| v2::Operation::new(subject, it));
    Ok(json::response(&Vec::from_iter(described)))
}

/// `GET /fleet/v2/operations/SUBJECT`
pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path(subject): Path<String>,
    query: QueryParameters,
) -> Result<Response, ApiError> {
    let operation = api.operation(&subject).await?;
    let operation =
        operation.ok_or_else(|| ApiError::not_found("the cluster has no such operation"))?;
    if !query.is_on("follow") {
        return Ok(json::response(&v2::Operation::new(&subject, &operation)));
    }
    let watch = OperationWatch {
        mirror: api.mirror.get(),
        subject,
        // the mirror may still have the previous operation
        next_revision: Some(operation.revision),
    };
    Ok(streaming_response(watch, api.closing.clone()))
}

/// `DELETE /fleet/v2/operations/SUBJECT`
pub(crate) async fn cancel(
    State(api): State<Arc<Api>>,
    Path(subject): Path<String>,
    Author(author): Author,
) -> Result<Response, ApiError> {
    let reason = match &*author {
        "" => "a client has asked for it".to_owned(),
        author => format!("{author} has asked for it"),
    };
    let cancelled = api.cancel_operation(&subject, &reason).await?;
    let operation = cancelled.ok_or_else(|| ApiError::conflict("none is in progress"))?;
    Ok(json::response(&v2::Operation::new(&subject, &operation)))
}

/// Creates the record of a request.
pub(super) fn new(author: &Author, steps: Vec<Step>) -> Operation {
    Operation {
        id: uuid::Uuid::new_v4().simple().to_string(),
        author: author.0.to_string(),
        since: clock::unix_time(),
        state: match steps.as_slice() {
            [] => model::operation::State::Succeeded,
            _ => model::operation::State::Running,
        },
        steps,
        ..Operation::default()
    }
}

/// Refuses an operation while a machine of an earlier release may become the leader.
pub(super) fn check_releases(cluster: &Cluster) -> Result<(), ApiError> {
    let Some(machine) = cluster.machine_without(OPERATIONS) else {
        return Ok(());
    };
    let (id, version) = (machine.id.short(), &machine.version);
    let message = format!("machine {id} runs fleetd {version}; upgrade it first");
    Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, message))
}

impl Api {
    /// Reads the latest operation on a subject.
    pub(super) async fn operation(&self, subject: &str) -> Result<Option<Operation>, ApiError> {
        let mut cluster = self.read_records(&[RecordKind::Operations]).await?;
        Ok(cluster.operations.remove(subject))
    }

    /// Cancels the operation that runs on a subject, and returns it.
    pub(super) async fn cancel_operation(
        &self,
        subject: &str,
        reason: &str,
    ) -> Result<Option<Operation>, ApiError> {
        while let Some(mut running) = self.operation(subject).await?.filter(Operation::is_running) {
            running.cancel(reason.to_owned(), clock::unix_time());
            let expected = Some(running.revision);
            if self.put_operation(subject, &running, expected).await? {
                return Ok(Some(running));
            }
        }
        Ok(None)
    }

    /// Writes an operation. With `expected`, it returns false if the record has another revision.
    pub(super) async fn put_operation(
        &self,
        subject: &str,
        operation: &Operation,
        expected: Option<i64>,
    ) -> Result<bool, ApiError> {
        let written = self.registry.put_operation(subject, operation, expected);
        let failed = |error| ApiError::registry("recording an operation", &error);
        written.await.map_err(failed)
    }
}

/// A line with the whole operation for each change, until it has ended.
struct OperationWatch {
    mirror: MirrorHandle,
    subject: String,
    /// The least revision of the record in the next line; none after the last line.
    next_revision: Option<i64>,
}

impl LineSource for OperationWatch {
    async fn next_lines(&mut self) -> Option<Bytes> {
        loop {
            let (subject, least) = (self.subject.clone(), self.next_revision?);
            let look = move |snapshot: &mut Snapshot| {
                let operation = snapshot.cluster().operations.get(&subject);
                let operation = operation.filter(|it| it.revision >= least)?;
                Some((operation.revision, v2::Operation::new(&subject, operation)))
            };
            if let Some((revision, operation)) = self.mirror.query(look).await.ok()? {
                self.next_revision = (!operation.has_ended()).then_some(revision + 1);
                return Some(json::encode_lines([operation].iter()).into());
            }
            self.mirror.changed().await.ok()?;
        }
    }
}
