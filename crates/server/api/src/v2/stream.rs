//! Responses that stream lines of JSON until the client disconnects.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use futures_util::stream::{self, BoxStream, StreamExt};
use os::pace::Pace;
use records::Mirror;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::Api;
use crate::response::{Encoded, Lines};
use crate::snapshot::Snapshot;

/// Interval between the empty lines that show that the server is alive.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// A large operation changes the records thousands of times, so a stream pauses after each look at
/// them.
const PACE: Pace = Pace {
    factor: 4,
    shortest: Duration::ZERO,
    longest: Duration::from_secs(2),
};

/// Produces the lines of a stream.
pub(super) trait LineSource: Send + 'static {
    /// The value on each line.
    type Line;

    /// Waits for the next lines. Returns `None` at the end of the stream. Must be cancel safe.
    fn next_lines(&mut self) -> impl Future<Output = Option<Encoded<Self::Line>>> + Send;
}

impl<T: 'static> LineSource for BoxStream<'static, Encoded<T>> {
    type Line = T;

    async fn next_lines(&mut self) -> Option<Encoded<T>> {
        self.next().await
    }
}

/// Calls `look` when the records have reached `revision`, and again after each change, and streams
/// the lines that it returns. The stream ends when `look` returns `Break`.
pub(super) fn follow<T: 'static>(
    api: &Arc<Api>,
    revision: i64,
    look: impl FnMut(&mut Snapshot) -> ControlFlow<Encoded<T>, Encoded<T>> + Send + 'static,
) -> Lines<T> {
    // the state becomes `None` after `Break`
    let first_state = Some((Arc::clone(api), api.feed(), look, None::<(Mirror, _)>));
    let lines = stream::unfold(first_state, move |state| async move {
        let (api, feed, mut look, previous) = state?;
        match previous {
            None => feed.wait_for_revision(revision).await,
            Some((mut mirror, pause)) => {
                sleep(pause).await;
                mirror.changed().await;
            }
        }
        let mirror = feed.reader();
        let timed = |snapshot: &mut Snapshot| (Instant::now(), look(snapshot));
        match api.look(timed).await {
            (started, ControlFlow::Continue(lines)) => {
                let previous = Some((mirror, PACE.pause_after(started.elapsed())));
                Some((lines, Some((api, feed, look, previous))))
            }
            (_, ControlFlow::Break(lines)) => Some((lines, None)),
        }
    });
    let lines = lines.filter(|encoded| std::future::ready(!encoded.bytes.is_empty()));
    streaming_response(lines.boxed(), api.closing.clone())
}

/// Streams the lines of `source` and heartbeats. When `closing` is cancelled, the response breaks
/// off, so that clients can tell it from a complete one.
pub(super) fn streaming_response<S: LineSource>(
    source: S,
    closing: CancellationToken,
) -> Lines<S::Line> {
    let chunks = stream::unfold((source, closing), |(mut source, closing)| async move {
        let chunk = tokio::select! {
            () = closing.cancelled() => Err(io::Error::other("fleetd stops")),
            lines = source.next_lines() => Ok(lines?.bytes),
            () = sleep(HEARTBEAT_INTERVAL) => Ok(Bytes::from_static(b"\n")),
        };
        Some((chunk, (source, closing)))
    });
    Lines::relayed(Body::from_stream(chunks))
}
