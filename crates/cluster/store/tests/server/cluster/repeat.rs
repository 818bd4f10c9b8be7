//! Requests as clients of etcd send them: a busy cluster may refuse one, for example while it elects
//! a leader.

use std::time::Duration;

use etcd_client::Error;
use tokio::time::{sleep, timeout};
use tonic::Code;

/// Only a member that hangs needs longer for anything, however busy the host is.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Sends a request until a member answers it. It may take effect more than once.
pub(crate) async fn repeat<T>(mut request: impl AsyncFnMut() -> Result<T, Error>) -> T {
    let answered = async {
        loop {
            match request().await {
                Ok(answer) => return answer,
                Err(error) => assert!(is_unavailable(&error), "{error}"),
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, answered).await.expect("an answer")
}

/// Whether the request may or may not have taken effect.
pub(crate) fn is_unavailable(error: &Error) -> bool {
    matches!(error, Error::GRpcStatus(status) if status.code() == Code::Unavailable)
}
