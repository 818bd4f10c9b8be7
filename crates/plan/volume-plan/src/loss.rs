//! Estimates how much a failover would lose: for how long the holder, the machine with the valid
//! data, has written without a replica getting the writes.
//!
//! The age of a replica overstates that: it includes the time until the holder's lease has ended, and
//! all the time for which the holder has been down since. So the replica's machine *looks* at the
//! records again and again, and adds up the holder's downtime on its monotonic clock. It cannot do
//! that while it is off or has no majority. It then relies on the limit that the holder has
//! recorded for the replicas that keep up ([`InSync`](model::volume::InSync)).

use std::time::Duration;

/// What an election in the store and the replica's next look add to the lease of a lost holder.
const DETECTION_MARGIN: Duration = Duration::from_secs(3);

/// Between two looks that are further apart, a holder may have returned and written.
const MAX_GAP: Duration = Duration::from_secs(5);

/// Measures the loss of one replica.
#[derive(Debug, Clone, Copy, Default)]
pub struct LossMeter {
    news: Option<News>,
    /// For how long the holder has been down since `news`.
    downtime: Duration,
    /// For how long the machine has seen the holder up since `news`.
    uptime: Duration,
    latest: Option<Look>,
}

/// The age of the replica when the machine last had news of it.
#[derive(Debug, Clone, Copy)]
struct News {
    age: Duration,
    heard_at: Duration,
}

/// The state of the holder at one look at the records.
#[derive(Debug, Clone, Copy)]
struct Look {
    at: Duration,
    is_down: bool,
}

impl LossMeter {
    /// Notes the age of a snapshot that has arrived, was confirmed, or was found on the disk.
    pub fn note_news(&mut self, age: Duration, now: Duration) {
        *self = LossMeter {
            news: Some(News { age, heard_at: now }),
            ..LossMeter::default()
        };
    }

    /// Notes a look at the records. A holder is down if it is lost, or has lost its data.
    pub fn note_holder(&mut self, is_down: bool, now: Duration) {
        let previous = self.latest.replace(Look { at: now, is_down });
        let Some(previous) = previous else {
            return;
        };
        let gap = now.saturating_sub(previous.at);
        if gap > MAX_GAP {
            return;
        }
        if previous.is_down {
            self.downtime += gap;
        } else {
            self.uptime += gap;
        }
    }

    /// Returns the [loss](model::volume::Replica::loss) of the replica; none unless the holder is
    /// down. `vouched` is the limit from the holder's in-sync list, which is used if it is lower
    /// and plausible.
    ///
    /// For example, a snapshot was 2 s old when it arrived 60 s ago. The holder has been seen down
    /// for 40 s, and detection takes 13 s. The loss is at most 2 + 60 - 40 - 13 = 9 s.
    pub fn loss(&self, lease: Duration, vouched: Option<Duration>) -> Option<Duration> {
        let News { age, heard_at } = self.news?;
        let now = self.latest.filter(|look| look.is_down)?.at;
        let detection = LossMeter::detection_time(lease);
        let at_most = age + now.saturating_sub(heard_at + self.downtime + detection);
        // A holder that was seen up for 60 s without sending news has an outdated list if that
        // promises 10 s. This happens while the store refuses writes.
        let at_least = self.uptime.saturating_sub(detection);
        let plausible = vouched.filter(|loss| (at_least..at_most).contains(loss));
        Some(plausible.unwrap_or(at_most))
    }

    /// The time that [`loss`](Self::loss) leaves out. A holder that is only cut off still writes in it.
    pub fn detection_time(lease: Duration) -> Duration {
        lease + DETECTION_MARGIN
    }
}
