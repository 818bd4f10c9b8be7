//! Which member leads.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::Node;

/// After this time without a leader, watches end with an error. An election takes less.
const LEADER_LOST: Duration = Duration::from_secs(4);

/// The leader that this member follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    pub(crate) leader: Option<u64>,
    /// Whether this member is the leader and has applied everything that earlier leaders have
    /// committed.
    pub(crate) leads: bool,
    /// Whether this member leads and can never be replaced, because no other member votes.
    pub(crate) decides_alone: bool,
    /// Since when the other values are true.
    pub(crate) since: Instant,
}

impl Leadership {
    /// The leadership before the first message.
    pub(crate) fn unknown() -> Self {
        Self {
            term: 0,
            leader: None,
            leads: false,
            decides_alone: false,
            since: Instant::now(),
        }
    }
}

impl Node {
    /// Waits until there has been no leader for a while. This member's state may then be outdated.
    pub(crate) async fn leader_lost(&self) {
        let mut changes = self.leadership.subscribe();
        loop {
            let current = *changes.borrow_and_update();
            let deadline = current.since + LEADER_LOST;
            tokio::select! {
                () = sleep_until(deadline), if current.leader.is_none() => return,
                changed = changes.changed() => if changed.is_err() { return },
            }
        }
    }
}
