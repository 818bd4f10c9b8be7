//! The time limit of a check, which measures the unit and not fleetd.

use std::pin::pin;
use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

/// fleetd has stalled if it notices the end of a limit this much too late.
const STALL: Duration = Duration::from_millis(250);

/// Waits for `answer` for up to `limit`. After a stall of fleetd, it waits that long once more: the
/// request may not have been sent, or its answer not read.
pub(super) async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let (began, mut answer) = (Instant::now(), pin!(answer));
    match timeout(limit, &mut answer).await {
        Err(_) if began.elapsed().saturating_sub(limit) > STALL => timeout(limit, answer).await,
        result => result,
    }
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
        assert!(!passes(LIMIT * 3 / 4, Duration::ZERO).await);
        assert!(!passes(LIMIT * 10, LIMIT * 5).await);
    }
}
