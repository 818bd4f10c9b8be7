//! Which of Caddy's connections to former instances are closed.
//!
//! Caddy would wait for minutes on a kept connection to a machine without power. And a stream of
//! server-sent events never ends, so a unit that finishes its requests would never stop. All other
//! requests may finish.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use crate::routes::Routes;

/// How long the connections to a former instance are examined. A recent Caddy sends its first probe only
/// after 15 seconds.
const WATCH_TIME: Duration = Duration::from_secs(30);

/// After this many unanswered retransmissions, the peer counts as unreachable.
const RETRANSMISSIONS: u32 = 2;

/// Caddy's end of a connection, and the instance's.
type Ends = [SocketAddr; 2];

/// What is known about the instances and the connections to them.
#[derive(Default)]
pub struct Peers {
    /// When each instance was last among the routes.
    seen: BTreeMap<SocketAddr, Duration>,
    /// The connections that have looked endless the last time.
    suspects: BTreeSet<Ends>,
}

impl Peers {
    /// Returns the instances that have lately left the routes.
    pub fn former(&mut self, routes: &Routes, now: Duration) -> BTreeSet<SocketAddr> {
        self.seen
            .extend(routes.confirmed(now).map(|peer| (peer, now)));
        self.seen.retain(|_, seen| now < *seen + WATCH_TIME);
        self.seen
            .iter()
            .filter(|(_, seen)| **seen < now)
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// Selects the connections to close, from the output of `ss -Htne state established`. `uid` is
    /// Caddy's user. A connection must look endless twice in a row, because a new connection has no
    /// probes for a moment.
    pub fn select_endless(
        &mut self,
        open: &str,
        uid: &str,
        former: &BTreeSet<SocketAddr>,
    ) -> Vec<Ends> {
        let suspects = open
            .lines()
            .filter_map(|line| if_endless(line, uid, former));
        let earlier = std::mem::replace(&mut self.suspects, suspects.collect());
        earlier.intersection(&self.suspects).copied().collect()
    }
}

/// Returns the ends of the connection in a line of `ss`, if it leads from Caddy to a former
/// instance and would not end by itself. A line looks like this:
///
/// `0 0 10.0.0.1:41000 10.0.0.2:8080 timer:(on,1sec,3) uid:998`
fn if_endless(line: &str, uid: &str, former: &BTreeSet<SocketAddr>) -> Option<Ends> {
    let words = Vec::from_iter(line.split_whitespace());
    let field = |name| words.iter().find_map(|word| word.strip_prefix(name));
    let (local, peer) = (words.get(2)?.parse().ok()?, words.get(3)?.parse().ok()?);
    let never_ends = match field("timer:(") {
        // no timer means no keep-alive probes, which is how the configuration marks event streams
        None => true,
        Some(timer) => {
            let retransmissions = timer.trim_end_matches(')').rsplit(',').next()?;
            retransmissions.parse::<u32>().ok()? >= RETRANSMISSIONS
        }
    };
    (never_ends && former.contains(&peer) && field("uid:") == Some(uid)).then_some([local, peer])
}
