//! Whether a member's disk takes writes.
//!
//! Heartbeats and renewals of leases need no disk, so a member whose disk hangs would look healthy
//! although it applies nothing. It measures its own writes instead:
//!
//! | a write has taken | the member |
//! |---|---|
//! | [`HANGS_AFTER`] | counts as offline, and hands the lead over |
//! | [`GIVE_UP_AFTER`] | renews no leases, so that its clients are replaced |
//!
//! It gives up the lead and the leases only if most voters work without it. Otherwise nothing could
//! replace it, and storage that all members share would end all leases at once.

use std::time::Duration;

use tokio::time::Instant;

use super::Node;

/// A disk hangs if a write has taken this long.
pub(crate) const HANGS_AFTER: Duration = Duration::from_secs(5);

/// A member stops renewing leases when a write has taken this long. The limit is generous, because
/// busy disks pause for several seconds.
pub(crate) const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

impl Node {
    /// For how long the write in progress has lasted.
    pub(crate) fn write_duration(&self) -> Option<Duration> {
        self.writing_since.borrow().as_ref().map(Instant::elapsed)
    }

    /// Whether this member's disk hangs.
    pub(crate) fn disk_hangs(&self) -> bool {
        self.write_duration() >= Some(HANGS_AFTER)
    }

    /// Whether this member must let the leases of its clients expire.
    pub(crate) fn gives_up_leases(&self) -> bool {
        self.write_duration() >= Some(GIVE_UP_AFTER) && self.is_dispensable()
    }

    /// Whether most voters are online without this member.
    pub(crate) fn is_dispensable(&self) -> bool {
        let own_id = self.member.identity.member_id;
        let (roles, health) = (self.roles.borrow(), self.health.borrow());
        let others = health.members.iter().filter(|member| member.id != own_id);
        let online = others.filter(|member| member.online && roles.voters.contains(&member.id));
        online.count() * 2 > roles.voters.len()
    }
}
