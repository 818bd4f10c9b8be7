//! Runs CPU-bound work of requests on separate threads.
//!
//! The threads of the runtime must stay free: they renew the machine's lease.

use tokio::sync::Semaphore;

use super::error::ApiError;

/// Maximum number of requests that are decoded, validated or prepared at a time.
static GENERAL: Semaphore = Semaphore::const_new(2);

/// Maximum number of the scheduler's plans that are computed for requests at a time. Each uses a whole processor.
static PLANNERS: Semaphore = Semaphore::const_new(1);

/// Changes are judged one at a time, with one cache. They do not wait for the plans of viewers.
static JUDGES: Semaphore = Semaphore::const_new(1);

/// Maximum number of requests that measure units at a time.
static METERS: Semaphore = Semaphore::const_new(2);

/// Does any work that has no limit of its own below, such as decoding a body or planning a deployment.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    run(&GENERAL, work).await
}

/// Computes a plan of the scheduler that is not carried out.
pub(super) async fn plan<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    run(&PLANNERS, work).await
}

/// Works out the effects of a change.
pub(super) async fn judge<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    run(&JUDGES, work).await
}

/// Measures the units of this machine, or prints their metrics.
pub(super) async fn measure<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    run(&METERS, work).await
}

async fn run<T: Send + 'static>(
    limit: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    // fails only if the semaphore is closed, which never happens
    let permit = limit.acquire().await;
    let result = os::task::spawn_blocking(move || {
        // the work continues after its request is cancelled, and counts toward `limit` until it has
        // ended
        let _permit = permit;
        work()
    });
    result.await.map_err(|error| {
        tracing::error!(%error, "API: processing a request failed");
        ApiError::internal()
    })
}
