//! Limits the requests of each client.
//!
//! An admitted request holds three permits of its client. `body` reserves memory until the handler
//! returns. `in_progress` lasts until the response is ready. `request` also lasts while a response
//! streams, so open streams count as requests without making others wait.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use members::{ClientLimits, LimitReached, memory};
use model::limits::{DIRECTORY_REQUEST, REQUEST_BODY};
use tokio::sync::OwnedSemaphorePermit;

use super::error::ApiError;
use super::routes::{MONITORING, SETS};

/// The requests that have the largest body, a backup. It is not collected in memory.
const WITH_BACKUP: [&str; 2] = [
    "/fleet/v2/cluster/restore",
    "/fleet/v2/cluster/inspect-backup",
];

/// The estimated memory of a streaming response.
const STREAM_BYTES: usize = 64 << 10;

/// Marks a request as a part of another one that was admitted. Otherwise it could wait for that one.
#[derive(Clone)]
pub(super) struct Nested;

/// Passes a request on when its client may have another one.
pub(super) async fn limit(request: Request, next: Next) -> Response {
    let client = request.extensions().get::<Arc<ClientLimits>>().cloned();
    let is_exempt = MONITORING.contains(&request.uri().path())
        || request.extensions().get::<Nested>().is_some();
    let Some(client) = client.filter(|_| !is_exempt) else {
        return next.run(request).await;
    };
    let is_read = *request.method() == Method::GET;
    let admitted = match client.admit(body_bytes(&request)).await {
        Ok(admitted) => admitted,
        Err(reached) => return ApiError::too_many(reached).into_response(),
    };
    let response = next.run(request).await;
    // release the request's memory before reserving the response's, or large requests could wait
    // for one another
    drop(admitted.body);
    let (parts, body) = response.into_parts();
    let response = if body.size_hint().exact().is_none() {
        let _request = admitted.request;
        Response::from_parts(parts, Body::new(StreamBody { body, _request }))
    } else {
        match hold(&client, body).await {
            Ok(body) => Response::from_parts(parts, body),
            // only a read can still be refused: any other request may already have had its effect
            Err((reached, _)) if is_read => ApiError::too_many(reached).into_response(),
            Err((_, body)) => Response::from_parts(parts, body),
        }
    };
    drop(admitted.in_progress);
    response
}

/// Refuses the requests of a connection that exceeds a limit, and closes it afterwards.
pub(super) async fn refuse_excess(request: Request, next: Next) -> Response {
    let Some(reached) = request.extensions().get::<LimitReached>().cloned() else {
        return next.run(request).await;
    };
    let mut response = ApiError::too_many(reached).into_response();
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}

/// The memory that the body of a request may take.
fn body_bytes(request: &Request) -> usize {
    if WITH_BACKUP.contains(&request.uri().path()) || request.body().is_end_stream() {
        return 0;
    }
    let length = request
        .headers()
        .get(header::CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse().ok());
    let limit = if request.uri().path().starts_with(SETS) {
        DIRECTORY_REQUEST
    } else {
        REQUEST_BODY
    };
    length.unwrap_or(limit.max).min(limit.max)
}

/// Counts a complete body until the client has read it.
async fn hold(client: &ClientLimits, body: Body) -> Result<Body, (LimitReached, Body)> {
    // a body of known size is in memory already: collecting it cannot fail
    let bytes = body.collect().await.map(|collected| collected.to_bytes());
    let bytes: Bytes = bytes.unwrap_or_default();
    match client.hold(bytes.clone()).await {
        Ok(bytes) => Ok(Body::from(bytes)),
        Err(reached) => Err((reached, Body::from(bytes))),
    }
}

/// A response that continues with new events. It counts as a request until it ends.
struct StreamBody {
    body: Body,
    _request: OwnedSemaphorePermit,
}

impl HttpBody for StreamBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for StreamBody {
    fn drop(&mut self) {
        memory::released(STREAM_BYTES);
    }
}
