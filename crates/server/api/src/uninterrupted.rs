//! Changes of several steps that must complete even if the client leaves.

use crate::error::ApiError;

/// Runs `work` in its own task. The server drops a handler as soon as its connection closes, for
/// example after Ctrl-C.
pub(crate) async fn uninterrupted<T: Send + 'static>(
    work: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    os::task::spawn(work)
        .await
        .map_err(|_| ApiError::internal())?
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::uninterrupted;

    #[tokio::test]
    async fn the_work_outlives_its_handler() {
        let (finish, finished) = oneshot::channel();
        let handler = uninterrupted(async move {
            tokio::task::yield_now().await;
            Ok(finish.send(()))
        });
        assert!(handler.now_or_never().is_none());
        assert!(finished.await.is_ok());
    }
}
