//! Time as an argument.

use std::time::Duration;

/// A point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Time {
    /// The time on a clock that never jumps. All pauses and deadlines refer to it.
    pub monotonic: Duration,
    /// The time since the Unix epoch. It is reported, and compared with the times of systemd, the
    /// journal and other machines.
    pub unix: Duration,
}

/// Pauses that double with each attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pauses {
    pub(crate) first: Duration,
    pub(crate) longest: Duration,
}

impl Pauses {
    /// The pauses between two checks of something that another machine does.
    pub(crate) const WAITING: Pauses = Pauses {
        first: Duration::from_millis(50),
        longest: Duration::from_millis(750),
    };

    /// Returns the pause after this many earlier ones.
    pub(crate) fn after(self, earlier_pauses: u32) -> Duration {
        let factor = 2_u32.saturating_pow(earlier_pauses);
        self.first.saturating_mul(factor).min(self.longest)
    }
}
