//! Waits for a condition by polling.

use std::fmt::Display;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The limits of the pause between two checks.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(400);

/// Calls `check` until it returns `Ok`, and returns that value.
///
/// `check` returns `Err` with the current state while the condition is not met.
///
/// # Errors
/// The condition is not met in time; the message has `what` and the last state.
pub fn wait_for<T, Seen: Display>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> Result<T, Seen>,
) -> Result<T> {
    let start = Instant::now();
    loop {
        let check_start = Instant::now();
        match check() {
            Ok(found) => return Ok(found),
            Err(seen) if start.elapsed() >= limit => {
                bail!("waited {limit:?} for {what}; seen last: {seen}")
            }
            Err(_) => {
                // Pause ten times as long as the check took, so that expensive checks leave the
                // processors to the machines. The limit of half the time so far keeps short waits
                // short.
                let pause = (check_start.elapsed() * 10).min(start.elapsed() / 2);
                sleep(pause.clamp(MIN_PAUSE, MAX_PAUSE));
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use super::wait_for;

    #[test]
    fn it_returns_what_was_found_or_tells_what_was_seen_last() {
        let mut looks = 0;
        let found = wait_for("the third look", Duration::from_secs(10), || {
            looks += 1;
            if looks == 3 {
                Ok(looks)
            } else {
                Err("too early")
            }
        });
        assert_eq!(found.unwrap(), 3);

        let late = wait_for("rain", Duration::from_millis(1), || {
            Err::<(), _>("a blue sky")
        });
        assert_eq!(
            late.unwrap_err().to_string(),
            "waited 1ms for rain; seen last: a blue sky"
        );
    }
}
