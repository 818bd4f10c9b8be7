//! Delays between attempts.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::Duration;

/// Exponential backoff with jitter: delays double up to a maximum, and each is drawn from the upper
/// half of its range, so that clients that lost the same server do not return at the same moment.
#[derive(Debug, Clone)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose delays grow from `initial` to `max`.
    pub fn new(initial: Duration, max: Duration) -> Self {
        Backoff {
            initial,
            max,
            next: initial,
        }
    }

    /// Returns the next delay.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next.min(self.max);
        self.next = delay * 2;
        jitter(delay)
    }

    /// Sleeps for the next delay.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// Starts again with the initial delay, after an attempt that succeeded.
    pub fn reset(&mut self) {
        self.next = self.initial;
    }
}

/// Draws a duration between half of `delay` and all of it.
fn jitter(delay: Duration) -> Duration {
    let fraction = random_u64() as f64 / u64::MAX as f64;
    delay.mul_f64(0.5 + fraction / 2.0)
}

/// Returns a random number, from the randomness that protects Rust's hash maps. Not for secrets.
pub fn random_u64() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_the_maximum_and_restart_after_a_reset() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(10), ms(40));
        for (shortest, longest) in [(5, 10), (10, 20), (20, 40), (20, 40)] {
            let delay = backoff.next_delay();
            assert!((ms(shortest)..=ms(longest)).contains(&delay), "{delay:?}");
        }
        backoff.reset();
        assert!(backoff.next_delay() <= ms(10));
    }
}
