//! [`Watch`]: a stream of the API, which continues after a restart of the server.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::json_lines::{Lines, StreamEnd, decode_lines};
use crate::{Client, ClientError, Request};

/// Time between two attempts to reconnect.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Time after which attempts end.
const RETRY_LIMIT: Duration = Duration::from_secs(10);

/// The items of a stream. For a record: its present state, which may be repeated, and its changes.
pub struct Watch<T> {
    /// The source of the items. It keeps a reconnection in progress, so that cancelling a wait does
    /// not lose it.
    batches: BoxStream<'static, Result<Vec<T>, ClientError>>,
    received: VecDeque<T>,
}

/// How far a stream has come.
pub(crate) trait Cursor: Send + Sync + 'static {
    type Item: Send;

    /// Requests what follows the items that were read.
    fn open(&self) -> impl Future<Output = Result<Lines, ClientError>> + Send;

    /// Decodes complete lines, and advances.
    fn read(&mut self, lines: &[u8]) -> Vec<Self::Item>;

    /// Notes that the next lines are those of a new response.
    fn reopened(&mut self) {}

    /// Whether the server ends the response after the last item.
    fn has_end(&self) -> bool {
        false
    }
}

/// The stream of a record begins with its whole state, so the same request continues it.
impl<T: DeserializeOwned + Send + 'static> Cursor for Request<T> {
    type Item = T;

    async fn open(&self) -> Result<Lines, ClientError> {
        self.lines().await
    }

    fn read(&mut self, lines: &[u8]) -> Vec<T> {
        decode_lines(lines)
    }
}

impl<T: DeserializeOwned + Send + 'static> Request<T> {
    pub(crate) async fn lines(&self) -> Result<Lines, ClientError> {
        Ok(Lines::new(self.open(None).await?))
    }

    /// Opens a watch on a record. Retries even the first request, because the cluster has already
    /// accepted the work that the caller waits for.
    pub(crate) async fn follow(self) -> Result<Watch<T>, ClientError> {
        let (client, request) = (self.client.clone(), self.flag("follow", true));
        let lines = match request.lines().await {
            Err(error) if error.code() != Some(404) && !error.is_unsupported() => {
                retry(&client, || request.lines()).await?
            }
            lines => lines?,
        };
        Ok(Watch::resuming(client, request, lines))
    }

    /// Streams the response to a request that must not be repeated.
    pub(crate) async fn stream(self) -> Result<Watch<T>, ClientError> {
        let batches = stream::unfold(self.lines().await?, |mut lines| async move {
            Some((Ok(decode_lines(&lines.receive().await.ok()?)), lines))
        });
        Ok(Watch::new(batches))
    }
}

impl<T: Send + 'static> Watch<T> {
    pub(crate) fn new(
        batches: impl Stream<Item = Result<Vec<T>, ClientError>> + Send + 'static,
    ) -> Self {
        Watch {
            batches: batches.fuse().boxed(),
            received: VecDeque::new(),
        }
    }

    pub(crate) async fn open(
        client: &Client,
        cursor: impl Cursor<Item = T>,
    ) -> Result<Self, ClientError> {
        let lines = cursor.open().await?;
        Ok(Watch::resuming(client.clone(), cursor, lines))
    }

    fn resuming(client: Client, cursor: impl Cursor<Item = T>, lines: Lines) -> Self {
        let batches = stream::unfold((client, cursor, lines), |mut state| async move {
            let (client, cursor, lines) = &mut state;
            let batch = match lines.receive().await {
                Ok(text) => Ok(cursor.read(&text)),
                Err(StreamEnd::Complete) if cursor.has_end() => return None,
                Err(_) => retry(client, || cursor.open()).await.map(|reopened| {
                    *lines = reopened;
                    cursor.reopened();
                    Vec::new()
                }),
            };
            Some((batch, state))
        });
        Watch::new(batches)
    }

    /// Waits for the next item. `None` at the end of the stream. Cancel safe.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    pub async fn next_item(&mut self) -> Result<Option<T>, ClientError> {
        while self.received.is_empty()
            && let Some(batch) = self.batches.next().await
        {
            self.received = batch?.into();
        }
        Ok(self.received.pop_front())
    }

    /// Waits for the next items; returns at least one. Cancel safe. Must not be called after the end of
    /// a deployment or an operation.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    pub async fn next(&mut self) -> Result<Vec<T>, ClientError> {
        let first = self.next_item().await?.ok_or(ClientError::WatchClosed)?;
        Ok([first].into_iter().chain(self.received.drain(..)).collect())
    }
}

/// Repeats a request until it succeeds or `RETRY_LIMIT` has passed, with a pause before each
/// attempt. Reports only the first failure to `on_connection_lost`.
pub(crate) async fn retry<T, F>(client: &Client, request: impl Fn() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let (started, mut is_reported) = (Instant::now(), false);
    loop {
        sleep(RETRY_INTERVAL).await;
        match request().await {
            Err(error) if started.elapsed() <= RETRY_LIMIT => {
                if !std::mem::replace(&mut is_reported, true) {
                    (client.on_connection_lost)(&error, RETRY_LIMIT);
                }
            }
            response => return response,
        }
    }
}
