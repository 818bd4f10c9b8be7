//! What a member knows of the cluster.
//!
//! A *copy* has the records; a *client* is a member without them. Each recovery or restore begins a
//! new *incarnation* of the cluster.

use std::time::Duration;

use crate::incarnation;
use crate::node::Node;
use crate::proto::peerpb::{CopyStatus, Member, MemberHealth, View, copy_status};
use crate::roles::MAX_LAG;

/// The members of a cluster, as one of them sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The name of the leader; `None` if there is none, and so no writes.
    pub leader: Option<String>,
    /// Whether there is a leader, and most voters answer it and have disks that take writes.
    pub is_writable: bool,
    /// For how long there has been no leader; zero if there is one.
    pub without_leader: Duration,
    /// The members with a copy, by name.
    pub members: Vec<MemberStatus>,
    /// The address of a member that continues with a later incarnation of the cluster, which does
    /// not admit this one.
    pub superseded_by: Option<String>,
    /// Whether this member was merely removed: the member at `superseded_by` is of the same
    /// incarnation, and so has all records that this member had.
    pub is_removed: bool,
}

/// One member of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The name of the member.
    pub name: String,
    /// The address at which the other members reach it.
    pub address: String,
    /// Whether it votes.
    pub role: Role,
    /// Whether the member answers the leader, its disk takes writes, and a voter keeps up; `None` if
    /// there is no leader.
    pub online: Option<bool>,
    /// Whether the member answers, but does not save the entries in time.
    pub is_behind: bool,
    /// The number of entries that the member has not saved yet.
    pub lag: u64,
}

/// The part of a member in the decisions of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Writes need most of the voters.
    Voter,
    /// It has a full copy, and replaces a voter that fails.
    Standby,
    /// It is new, and has no copy yet.
    Joining,
}

impl Node {
    /// Describes the cluster. This works without a leader.
    pub(crate) fn cluster_status(&self) -> ClusterStatus {
        let leadership = *self.leadership.borrow();
        let members = self.members.borrow();
        let roles = self.roles.borrow();
        let health = self.health.borrow();
        // during a change of voters (raft's joint consensus), report the previous voters, because
        // writes still need most of them
        let voters = if roles.voters_outgoing.is_empty() {
            &roles.voters
        } else {
            &roles.voters_outgoing
        };
        let is_next_voter = |id: &u64| roles.voters.contains(id);
        // look at this member's disk directly: a member without others does not update `health`
        let hangs_here = |id: u64| id == self.member.identity.member_id && self.disk_hangs();
        let health_of = |id: u64| {
            let known = health.members.iter().find(|known| known.id == id);
            known.filter(|_| leadership.leader.is_some())
        };
        let can_save = |id: &&u64| {
            let answers_and_writes =
                |member: &MemberHealth| (member.online || member.is_behind) && !member.disk_hangs;
            health_of(**id).is_none_or(answers_and_writes) && !hangs_here(**id)
        };
        let has_quorum =
            voters.is_empty() || voters.iter().filter(can_save).count() * 2 > voters.len();
        let describe = |member: &Member| {
            let known = health_of(member.id);
            let leads_alone = members.len() == 1 && leadership.leader == Some(member.id);
            let online = known
                .map(|known| known.online)
                .or(leads_alone.then_some(true));
            MemberStatus {
                name: member.name.clone(),
                address: member.address.clone(),
                role: match member.id {
                    id if voters.contains(&id) => Role::Voter,
                    id if roles.learners.contains(&id) || is_next_voter(&id) => Role::Standby,
                    _ => Role::Joining,
                },
                online: online.map(|online| online && !hangs_here(member.id)),
                is_behind: known.is_some_and(|known| known.is_behind || hangs_here(member.id)),
                lag: known.map_or(0, |known| known.lag),
            }
        };
        let mut statuses: Vec<_> = members.values().map(describe).collect();
        statuses.sort_by(|a, b| a.name.cmp(&b.name));
        let leader = leadership.leader.and_then(|leader| members.get(&leader));
        ClusterStatus {
            leader: leader.map(|leader| leader.name.clone()),
            is_writable: leader.is_some() && has_quorum,
            without_leader: match leadership.leader {
                Some(_) => Duration::ZERO,
                None => leadership.since.elapsed(),
            },
            members: statuses,
            superseded_by: self.superseded_by.borrow().clone(),
            is_removed: *self.is_removed.borrow(),
        }
    }

    pub(crate) async fn leader_after(&self, previous: Option<&str>) -> Option<String> {
        let mut leadership = self.leadership.subscribe();
        let mut members = self.members.subscribe();
        loop {
            let leader = leadership.borrow_and_update().leader.map(|id| {
                let members = members.borrow_and_update();
                let leader = members.get(&id);
                leader.map_or_else(String::new, |leader| leader.name.clone())
            });
            if leader.as_deref() != previous {
                return leader;
            }
            // these fail only if the node is dropped, which `self` prevents
            tokio::select! {
                _ = leadership.changed() => {}
                _ = members.changed() => {}
            }
        }
    }

    /// Describes the cluster for a client. A short lag is left out: it changes with every write.
    pub(crate) fn view(&self) -> View {
        let status = self.cluster_status();
        let copy = |member: MemberStatus| CopyStatus {
            name: member.name,
            address: member.address,
            role: match member.role {
                Role::Voter => copy_status::Role::Voter.into(),
                Role::Standby => copy_status::Role::Standby.into(),
                Role::Joining => copy_status::Role::Joining.into(),
            },
            online: member.online,
            is_behind: member.is_behind,
            lag: if member.lag > MAX_LAG { member.lag } else { 0 },
        };
        let incarnation = incarnation::read(&self.state());
        View {
            cluster_id: self.member.identity.cluster_id,
            incarnation,
            term: self.leadership.borrow().term,
            leader: status.leader,
            is_writable: status.is_writable,
            copies: status.members.into_iter().map(copy).collect(),
        }
    }
}

impl From<&CopyStatus> for MemberStatus {
    fn from(copy: &CopyStatus) -> Self {
        MemberStatus {
            name: copy.name.clone(),
            address: copy.address.clone(),
            role: match copy.role() {
                copy_status::Role::Voter => Role::Voter,
                copy_status::Role::Standby => Role::Standby,
                copy_status::Role::Joining => Role::Joining,
            },
            online: copy.online,
            is_behind: copy.is_behind,
            lag: copy.lag,
        }
    }
}
