//! raft's clock.
//!
//! Most ticks only advance a counter, and waking up for them would be half of what a member costs
//! at rest. The loop may therefore sleep through some, and makes up for them before it handles the
//! next message.

use std::time::Duration;

use tokio::time::Instant;

/// The unit of raft's timeouts.
const TICK: Duration = Duration::from_millis(100);

/// When the ticks are due.
pub(super) struct Clock {
    /// `None` while the clock is stopped.
    next_tick: Option<Instant>,
    /// The number of ticks that the loop sleeps through.
    skipped: u32,
}

impl Clock {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            next_tick: Some(now),
            skipped: 0,
        }
    }

    pub(super) fn start(&mut self, now: Instant) {
        self.next_tick.get_or_insert(now);
    }

    pub(super) fn stop(&mut self) {
        self.next_tick = None;
    }

    /// Lets the loop sleep through the next `ticks`.
    pub(super) fn skip(&mut self, ticks: u32) {
        self.skipped = ticks;
    }

    /// When the loop must wake up.
    pub(super) fn alarm(&self) -> Option<Instant> {
        Some(self.next_tick? + TICK * self.skipped)
    }

    /// Returns the number of ticks that are due, but none from after the alarm.
    ///
    /// If the loop meant to sleep through 3 ticks and was suspended for 5 s, it gets 4 ticks and
    /// not 50. It would otherwise start an election before it has read the waiting heartbeats.
    pub(super) fn take_due(&mut self, now: Instant) -> u32 {
        let mut due = 0;
        while let Some(next) = self.next_tick.filter(|next| *next <= now) {
            if due > self.skipped {
                self.next_tick = Some(now + TICK);
                break;
            }
            self.next_tick = Some(next + TICK);
            due += 1;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_ticks_are_made_up_for_and_a_suspension_is_not() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut clock = Clock::new(start);
        assert_eq!(clock.take_due(at(0)), 1);
        clock.skip(3);
        assert_eq!(clock.alarm(), Some(at(400)));
        assert_eq!(clock.take_due(at(99)), 0);
        assert_eq!(clock.take_due(at(250)), 2);
        assert_eq!(clock.alarm(), Some(at(600)));
        assert_eq!(clock.take_due(at(5_050)), 4);
        clock.skip(0);
        assert_eq!(clock.alarm(), Some(at(5_150)));
    }
}
