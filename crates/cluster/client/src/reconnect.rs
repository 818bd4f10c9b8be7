//! Retries for streams whose connection was lost.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{Client, ClientError};

/// Time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which attempts end.
const RETRY_LIMIT: Duration = Duration::from_secs(10);

/// Opens a stream again. Reports the first failed attempt, and retries for a while.
///
/// # Errors
/// The last failure.
pub(crate) async fn reopen<T, F>(client: &Client, open: impl Fn() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let started = Instant::now();
    let mut is_reported = false;
    loop {
        sleep(RETRY_INTERVAL).await;
        match open().await {
            Ok(opened) => return Ok(opened),
            Err(error) if started.elapsed() > RETRY_LIMIT => return Err(error),
            Err(_) if is_reported => {}
            Err(error) => {
                is_reported = true;
                (client.on_connection_lost)(&error, RETRY_LIMIT);
            }
        }
    }
}
