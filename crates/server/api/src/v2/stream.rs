//! Responses that stream lines of JSON until the client disconnects.

use std::io;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Interval between the empty lines that show that the server is alive.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Produces the lines of a stream.
pub(super) trait LineSource: Send + 'static {
    /// Waits for the next lines. Returns `None` at the end of the stream. Must be cancel safe.
    fn next_lines(&mut self) -> impl Future<Output = Option<Bytes>> + Send;
}

/// Streams the lines of `source` and heartbeats. When `closing` is cancelled, the response breaks
/// off, so that clients can tell it from a complete one.
pub(super) fn streaming_response(source: impl LineSource, closing: CancellationToken) -> Response {
    let chunks = stream::unfold((source, closing), |(mut source, closing)| async move {
        let chunk = tokio::select! {
            () = closing.cancelled() => Err(io::Error::other("fleetd stops")),
            lines = source.next_lines() => Ok(lines?),
            () = sleep(HEARTBEAT_INTERVAL) => Ok(Bytes::from_static(b"\n")),
        };
        Some((chunk, (source, closing)))
    });
    response(Body::from_stream(chunks))
}

/// A response whose body consists of lines of JSON.
pub(super) fn response(body: impl Into<Body>) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson")];
    (headers, body.into()).into_response()
}
