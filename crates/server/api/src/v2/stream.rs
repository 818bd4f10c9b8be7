//! Responses that stream lines of JSON until the client disconnects.

use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::Api;
use crate::snapshot::Snapshot;

/// Interval between the empty lines that show that the server is alive.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Produces the lines of a stream.
pub(super) trait LineSource: Send + 'static {
    /// Waits for the next lines. Returns `None` at the end of the stream. Must be cancel safe.
    fn next_lines(&mut self) -> impl Future<Output = Option<Bytes>> + Send;
}

impl LineSource for BoxStream<'static, Bytes> {
    async fn next_lines(&mut self) -> Option<Bytes> {
        self.next().await
    }
}

/// Streams the lines that `look` returns after each change of the records from `revision` on, until it
/// breaks. A large operation changes the records thousands of times, so the stream rests four times as
/// long as a look takes.
pub(super) fn follow(
    api: &Api,
    revision: i64,
    look: impl FnMut(&mut Snapshot) -> ControlFlow<String, String> + Send + 'static,
) -> Response {
    let lines = stream::unfold(
        Some((api.mirror.get(), look, None)),
        move |state| async move {
            let (mut mirror, mut look, rest) = state?;
            match rest {
                None => mirror.wait_for_revision(revision).await,
                Some(rest) => {
                    sleep(rest).await;
                    mirror.changed().await.ok()?;
                }
            }
            let query = mirror.query(move |snapshot| {
                let started = Instant::now();
                (look(snapshot), look, started.elapsed() * 4)
            });
            Some(match query.await.ok()? {
                (ControlFlow::Continue(lines), look, rest) => {
                    (lines, Some((mirror, look, Some(rest))))
                }
                (ControlFlow::Break(lines), ..) => (lines, None),
            })
        },
    );
    let lines = lines
        .filter(|it| std::future::ready(!it.is_empty()))
        .map(Bytes::from);
    streaming_response(lines.boxed(), api.closing.clone())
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
