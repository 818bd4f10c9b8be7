//! Unstable machines: those that were lost several times within minutes.
//!
//! A machine with a loose cable is the emptiest one after each return. It would get every new unit,
//! and lose it with the next outage. So it gets only the units that no stable machine may run.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::encoding::millis;

/// The record `losses/<machine>`: how often a machine was lost in a row. Announced absences do not
/// count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    /// The number of losses, each within [`Losses::PERIOD`] of the previous one.
    pub count: u32,
    /// The time of the latest one, since the Unix epoch by the leader's clock.
    #[serde(with = "millis")]
    pub latest: Duration,
}

impl Losses {
    /// The number of losses that make a machine unstable.
    pub const UNSTABLE: u32 = 3;
    /// The time without a loss after which the earlier ones are forgotten.
    pub const PERIOD: Duration = Duration::from_secs(300);

    /// The record after a loss at the time `at`. Counting a loss again changes nothing.
    pub fn after(earlier: Option<Losses>, at: Duration) -> Losses {
        let count = match earlier.filter(|earlier| earlier.are_recent(at)) {
            Some(earlier) if earlier.latest.as_millis() == at.as_millis() => return earlier,
            Some(earlier) => earlier.count.saturating_add(1),
            None => 1,
        };
        Losses { count, latest: at }
    }

    /// Whether the losses still count toward making the machine unstable. They end early if the
    /// clock is set back by more than the period.
    pub fn are_recent(self, now: Duration) -> bool {
        self.latest.abs_diff(now) < Self::PERIOD
    }

    /// Whether the losses are enough to make a machine unstable while they are recent.
    pub fn are_many(self) -> bool {
        self.count >= Self::UNSTABLE
    }
}
