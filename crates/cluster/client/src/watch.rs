//! Follows a record of the cluster: a deployment, rollouts, or an operation.

use futures_util::stream::{self, BoxStream, StreamExt};
use hyper::Method;
use serde::de::DeserializeOwned;

use crate::json_lines::{Lines, decode_lines};
use crate::reconnect::reopen;
use crate::{Client, ClientError};

/// The present state of a record, and then its changes. A state may be repeated. The watch survives a
/// restart of the server.
pub struct Watch<T>(BoxStream<'static, Result<Vec<T>, ClientError>>);

impl Client {
    /// Opens a watch. The cluster has accepted the work, so a server that fails gets time to return.
    pub(crate) async fn watch<T>(&self, path: String) -> Result<Watch<T>, ClientError>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let lines = match self.open_lines(Method::GET, &path, None).await {
            Ok(lines) => lines,
            Err(error @ ClientError::Api { code: 404, .. }) => return Err(error),
            Err(_) => self.reopen_lines(&path).await?,
        };
        // a stream continues to reconnect when the caller interrupts its wait
        let changes = stream::unfold((self.clone(), path, lines), |mut state| async move {
            let (client, path, lines) = &mut state;
            let changes = client.next_changes(path, lines).await;
            Some((changes, state))
        });
        Ok(Watch(changes.boxed()))
    }

    async fn next_changes<T: DeserializeOwned>(
        &self,
        path: &str,
        lines: &mut Lines,
    ) -> Result<Vec<T>, ClientError> {
        loop {
            let Ok(text) = lines.receive().await else {
                *lines = self.reopen_lines(path).await?;
                continue;
            };
            let changes = decode_lines(&text);
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    async fn reopen_lines(&self, path: &str) -> Result<Lines, ClientError> {
        reopen(self, || self.open_lines(Method::GET, path, None)).await
    }
}

impl<T> Watch<T> {
    /// Waits for the next changes; returns at least one. Cancel safe. Must not be called after the end of
    /// a deployment or an operation.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    pub async fn next(&mut self) -> Result<Vec<T>, ClientError> {
        let received = self.0.next().await;
        received.unwrap_or(Err(ClientError::WatchClosed))
    }
}
