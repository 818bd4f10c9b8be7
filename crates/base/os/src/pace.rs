//! Pauses that keep a loop from occupying a processor during a burst of changes.

use std::time::Duration;

/// How long a loop pauses after each round. The changes of that time share the next round.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// The pause is this many times as long as the round.
    pub factor: u32,
    /// The pause after a quick round.
    pub shortest: Duration,
    /// A round also takes long if a signal, a disk or a hypervisor stalls it. Without this limit,
    /// the loop would then ignore all changes for a multiple of the stall.
    pub longest: Duration,
}

impl Pace {
    /// Returns the pause after a round of this duration.
    pub fn pause_after(self, round: Duration) -> Duration {
        let proportional = round.saturating_mul(self.factor);
        proportional.max(self.shortest).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_work_but_not_a_stall() {
        let pace = Pace {
            factor: 3,
            shortest: Duration::from_millis(50),
            longest: Duration::from_secs(1),
        };
        let pause = |millis| pace.pause_after(Duration::from_millis(millis)).as_millis();
        assert_eq!([1, 100, 30_000].map(pause), [50, 300, 1000]);
    }
}
