//! Several stores as one cluster: joining, removing members, and the status.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::incarnation::latest_first;
use crate::members::{Members, PROTOCOL};
use crate::node::{Node, Request};
use crate::peers::{Connect, register};
use crate::proto::peerpb::{Member, MemberHealth};
use crate::proto::storepb::Identity;
use crate::{Store, members};

/// The delay before the members are asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum time for the votes of removed members to end.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for another member to take over the only vote.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);

/// How a store and others form a cluster.
#[derive(Clone)]
pub struct ClusterOptions {
    /// The address at which the other members reach this one.
    pub address: String,
    /// Addresses of members whose cluster a new store joins. If it is empty, the store is the first
    /// member of a new cluster.
    pub join: Vec<String>,
    /// Opens connections to members.
    pub connect: Connect,
    /// The maximum number of members that vote: 3 or 5. The others are standbys.
    pub max_voters: usize,
    /// The names and addresses of other members that the store itself may not know: they may belong
    /// to a later incarnation of the cluster.
    pub others: KnownMembers,
    /// Maximum time for other members to answer before this one votes. One that starts asks them
    /// whether the cluster was recovered without it.
    pub patience: Duration,
}

/// Returns the names and addresses of members.
pub type KnownMembers = Arc<dyn Fn() -> Vec<(String, String)> + Send + Sync>;

/// The members of a cluster, as one of them sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The name of the leader; `None` if there is none, and so no writes.
    pub leader: Option<String>,
    /// Whether there is a leader, and most voters answer it and have disks that take writes.
    pub is_writable: bool,
    /// For how long there has been no leader; zero if there is one.
    pub without_leader: Duration,
    /// The members by name.
    pub members: Vec<MemberStatus>,
    /// The address of a member that continues with a later incarnation of the cluster, which does
    /// not admit this one.
    pub superseded_by: Option<String>,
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

impl Store {
    /// Describes the cluster. This works without a leader.
    pub fn cluster_status(&self) -> ClusterStatus {
        let node = &self.node;
        let leadership = *node.leadership.borrow();
        let members = node.members.borrow();
        let roles = node.roles.borrow();
        let health = node.health.borrow();
        // while votes move, the previous voters are needed as well
        let voters = if roles.voters_outgoing.is_empty() {
            &roles.voters
        } else {
            &roles.voters_outgoing
        };
        let is_next_voter = |id: &u64| roles.voters.contains(id);
        // a member without others does not check itself
        let hangs_here = |id: u64| id == node.member.identity.member_id && node.disk_hangs();
        let health_of = |id: u64| {
            let known = health.members.iter().find(|known| known.id == id);
            known.filter(|_| leadership.leader.is_some())
        };
        let saves = |id: &&u64| {
            let saves = |it: &MemberHealth| (it.online || it.is_behind) && !it.disk_hangs;
            health_of(**id).is_none_or(saves) && !hangs_here(**id)
        };
        let has_quorum =
            voters.is_empty() || voters.iter().filter(saves).count() * 2 > voters.len();
        let describe = |member: &Member| {
            let known = health_of(member.id);
            MemberStatus {
                name: member.name.clone(),
                address: member.address.clone(),
                role: match member.id {
                    id if voters.contains(&id) => Role::Voter,
                    id if roles.learners.contains(&id) || is_next_voter(&id) => Role::Standby,
                    _ => Role::Joining,
                },
                online: known.map(|known| known.online && !hangs_here(member.id)),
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
            superseded_by: node.superseded_by.borrow().clone(),
        }
    }

    /// The names of the members that have missed several heartbeats. Empty unless this member leads.
    pub fn silent_members(&self) -> watch::Receiver<Vec<String>> {
        self.node.silent_members.subscribe()
    }

    /// Waits until the leader is another one than `previous`, and returns its name: `None` if there
    /// is none, an empty name if it is unknown.
    pub async fn leader_after(&self, previous: Option<&str>) -> Option<String> {
        let mut leadership = self.node.leadership.subscribe();
        let mut members = self.node.members.subscribe();
        loop {
            let leader = leadership.borrow_and_update().leader.map(|id| {
                let members = members.borrow_and_update();
                let leader = members.get(&id);
                leader.map_or_else(String::new, |leader| leader.name.clone())
            });
            if leader.as_deref() != previous {
                return leader;
            }
            // these fail only if the store is dropped, which `self` prevents
            tokio::select! {
                _ = leadership.changed() => {}
                _ = members.changed() => {}
            }
        }
    }

    /// Tells the other members that they reach this one at another address from now on.
    pub fn set_address(&self, address: &str) {
        let is_new = self.node.registration.send_if_modified(|registration| {
            let is_new = registration.address != address;
            address.clone_into(&mut registration.address);
            is_new
        });
        if is_new {
            let registration = self.node.registration.borrow().clone();
            self.node.peers.set_registration(&registration);
        }
    }

    /// Removes a member. If it votes, a standby takes its place, or the cluster continues with
    /// fewer voters.
    ///
    /// # Errors
    /// The members do not agree in time, for example because most voters are offline.
    pub async fn remove_member(&self, name: &str) -> Result<(), tonic::Status> {
        self.node.propose(members::remove(name)).await?;
        Ok(())
    }
}

impl Store {
    /// Tells other members that this machine is being switched off: they must not hand their votes
    /// over to it.
    pub fn announce_departure(&self) {
        self.node.leaving.cancel();
    }

    /// Hands the vote over if no other member votes, so that the cluster continues when this member
    /// has stopped. Does nothing if no other one responds and is up to date.
    pub async fn hand_over_vote(&self) {
        if !self.node.leadership.borrow().decides_alone {
            return;
        }
        let Some(successor) = self.find_successor().await else {
            return;
        };
        let mut leadership = self.node.leadership.subscribe();
        if self.node.request(Request::HandOverVote(successor)).is_err() {
            return;
        }
        let handed_over = async {
            // fails only if the store has stopped
            _ = leadership.wait_for(|it| it.leader == Some(successor)).await;
            // the new leader needs this member until it has committed that it votes alone
            _ = self.node.linearize().await;
        };
        if timeout(HAND_OVER_TIMEOUT, handed_over).await.is_err() {
            tracing::warn!("the other member has not taken over the vote in time");
        }
    }

    /// Removes all other members, so that the records of this one can be replaced. Does nothing
    /// without a leader.
    ///
    /// # Errors
    /// The members do not agree in time.
    pub async fn remove_others(&self) -> Result<(), tonic::Status> {
        let mut leadership = self.node.leadership.subscribe();
        if leadership.borrow().leader.is_none() {
            return Ok(());
        }
        let removed = async {
            self.remove_all_but_this().await;
            // fails only if the store has stopped
            _ = leadership.wait_for(|it| it.decides_alone).await;
        };
        timeout(REMOVAL_TIMEOUT, removed).await.map_err(|_| {
            tonic::Status::deadline_exceeded(
                "the other members did not give up their votes in time",
            )
        })
    }

    /// Removes the other members in one step: a failure must not leave some of them out.
    async fn remove_all_but_this(&self) {
        let own_id = self.node.member.identity.member_id;
        let is_alone = |members: &Arc<Members>| members.keys().all(|id| *id == own_id);
        let mut members = self.node.members.subscribe();
        loop {
            let others: Vec<String> = {
                let members = members.borrow_and_update();
                let others = members.values().filter(|member| member.id != own_id);
                others.map(|member| member.name.clone()).collect()
            };
            if others.is_empty() {
                return;
            }
            // the answer is lost if the leader is one of them
            if let Err(error) = self.node.propose(members::remove_all(&others)).await {
                tracing::debug!(%error, "removing the other members has failed, or has no answer");
            }
            _ = timeout(RETRY_DELAY, members.wait_for(is_alone)).await;
        }
    }
}

/// Joins the cluster of one of the addresses. Retries until a member agrees.
pub(crate) async fn join(name: &str, options: &ClusterOptions, new: Identity) -> Identity {
    let member = Member {
        id: new.member_id,
        name: name.to_owned(),
        address: options.address.clone(),
        protocol: PROTOCOL,
    };
    loop {
        for (name, address) in &latest_first(options).await {
            match register(&member, (name, address), &options.connect).await {
                Ok(cluster_id) => return Identity { cluster_id, ..new },
                Err(status) => {
                    let error = status.message().trim_start_matches("etcdserver: ");
                    tracing::warn!(
                        address,
                        error,
                        "joining the store's cluster failed: retrying"
                    );
                }
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Keeps the address of this member current, and adds the first member of a new cluster. A member
/// that was removed does not return this way.
pub(crate) async fn keep_registered(node: Arc<Node>) {
    let mut registration = node.registration.subscribe();
    let mut members = node.members.subscribe();
    while !node.closing.is_cancelled() {
        let own = registration.borrow_and_update().clone();
        let is_outdated = {
            let known = members.borrow_and_update();
            match known.get(&own.id) {
                Some(recorded) => *recorded != own,
                None => known.is_empty() && node.leadership.borrow().decides_alone,
            }
        };
        if is_outdated && node.propose(members::put(&own)).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
            members.mark_changed();
        }
        tokio::select! {
            _ = members.changed() => {}
            _ = registration.changed() => {}
            () = node.closing.cancelled() => {}
        }
    }
}
