//! When a machine tells its neighbours that it has an address.
//!
//! A *defence* is an early announcement in reply to another machine that uses the same address.

use std::time::Duration;

/// Pauses between announcements: switches and routers may miss some, or forget them. The last one is
/// repeated.
const PAUSES: [Duration; 6] = [
    Duration::from_millis(100),
    Duration::from_millis(400),
    Duration::from_millis(1500),
    Duration::from_secs(5),
    Duration::from_secs(15),
    Duration::from_secs(30),
];

/// The least time between two defences, so that two machines which both defend an address do not flood
/// the network (RFC 5227, 2.4).
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);

/// The announcements of an address that was just added. The first one is due at once.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    sent: usize,
    next: Duration,
    /// The time of the latest defence, which may still be ahead.
    defence: Option<Duration>,
}

impl Announcements {
    /// When the next announcement is due.
    pub(crate) fn next(&self) -> Duration {
        self.next
    }

    /// Notes that an announcement was sent.
    pub(crate) fn sent(&mut self, now: Duration) {
        self.next = now + PAUSES[self.sent.min(PAUSES.len() - 1)];
        self.sent += 1;
        if let Some(defence) = self.defence.filter(|defence| *defence > now) {
            self.next = self.next.min(defence);
        }
    }

    /// Brings the next announcement forward, because another machine has used the address. Returns false
    /// if that was done already.
    pub(crate) fn defend(&mut self, now: Duration) -> bool {
        let defence = match self.defence {
            Some(planned) if planned > now => return false,
            Some(previous) => now.max(previous + DEFEND_INTERVAL),
            None => now,
        };
        self.defence = Some(defence);
        self.next = self.next.min(defence);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_defended_at_once_and_then_every_ten_seconds() {
        let mut announcements = Announcements::default();
        let mut sent = Vec::new();
        for now in (0..200_000).step_by(100).map(Duration::from_millis) {
            if (100..115).contains(&now.as_secs()) {
                announcements.defend(now);
            }
            if announcements.next() <= now {
                announcements.sent(now);
                sent.push(now.as_secs());
            }
        }
        assert_eq!(sent, [0, 0, 0, 2, 7, 22, 52, 82, 100, 110, 120, 150, 180]);
    }
}
