//! The time limit of a check, which measures the unit and not fleetd.

use std::pin::pin;
use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// A limit is spent in slices of this length, so that a stall of fleetd costs only one of them.
const SLICE: Duration = Duration::from_millis(100);

/// Waits for `answer` until fleetd has been running for `limit`. During a stall, it neither sends the
/// request nor reads the answer.
pub(super) async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let (mut left, mut answer) = (limit, pin!(answer));
    while left > SLICE {
        if let Ok(answer) = timeout(SLICE, &mut answer).await {
            return Ok(answer);
        }
        left -= SLICE;
    }
    timeout(left, answer).await
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);

    /// Whether a check passes that takes two steps, if fleetd stalls in the first.
    async fn passes(step: Duration, stall: Duration) -> bool {
        let check = within(LIMIT, async {
            sleep(step).await;
            sleep(step).await;
        });
        tokio::join!(check, advance(stall)).0.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_unit_exceeds_the_limit() {
        assert!(passes(LIMIT / 4, LIMIT * 5).await);
        assert!(passes(LIMIT / 4, LIMIT).await);
        assert!(!passes(LIMIT * 3 / 4, Duration::ZERO).await);
        assert!(!passes(LIMIT * 10, LIMIT * 5).await);
    }
}
