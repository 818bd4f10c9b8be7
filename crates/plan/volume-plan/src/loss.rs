//! For how long a holder has written without a replica getting the writes.
//!
//! The age of a replica overstates that: it includes the time until the holder's lease has ended, and
//! all the time for which the holder has been down since. The replica's machine measures it on its
//! monotonic clock.

use std::time::Duration;

/// What an election in the store and the replica's next look add to the lease of a lost holder.
const DETECTION_MARGIN: Duration = Duration::from_secs(3);

/// Between two looks that are further apart, a holder may have returned and written.
const MAX_GAP: Duration = Duration::from_secs(5);

/// Measures the loss of one replica.
#[derive(Debug, Clone, Copy, Default)]
pub struct LossMeter {
    /// The age of the replica when the machine last had news of it, and the time of that.
    news: Option<(Duration, Duration)>,
    /// For how long the holder has been down since then.
    downtime: Duration,
    /// The latest look, if the holder was down.
    down_at: Option<Duration>,
}

impl LossMeter {
    /// Notes the age of a snapshot that has arrived, was confirmed, or was found on the disk.
    pub fn note_news(&mut self, age: Duration, now: Duration) {
        *self = LossMeter {
            news: Some((age, now)),
            ..LossMeter::default()
        };
    }

    /// Notes a look at the records. A holder is down if it is lost, or has lost its data.
    pub fn note_holder(&mut self, is_down: bool, now: Duration) {
        let gap = self.down_at.take().map(|it| now.saturating_sub(it));
        self.downtime += gap.filter(|it| *it <= MAX_GAP).unwrap_or_default();
        self.down_at = is_down.then_some(now);
    }

    /// See [`Replica::loss`](model::volume::Replica::loss).
    pub fn loss(&self, lease: Duration) -> Option<Duration> {
        let (age, time) = self.news?;
        Some(
            age + self
                .down_at?
                .saturating_sub(time + self.downtime + lease + DETECTION_MARGIN),
        )
    }
}
