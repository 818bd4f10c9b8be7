//! Several stores as one cluster: joining, and removing members.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;
use tonic::Status;

use crate::incarnation::latest_first;
use crate::members::{Members, PROTOCOL};
use crate::node::{Node, Request, random_id};
use crate::parts::Server;
use crate::peers::{Connect, register};
use crate::proto::peerpb::{Member, Registration, View};
use crate::proto::storepb::Identity;
use crate::replica::Replica;
use crate::{Store, members, new_identity};

/// The delay before the members are asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum time for the votes of removed members to end.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for another member to take over the only vote.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);

/// How a store and others form a cluster.
#[derive(Clone)]
pub struct ClusterOptions {
    /// Where this member is at the start.
    pub place: Place,
    /// Addresses of members whose cluster a new store joins. If it is empty, the store is the first
    /// member of a new cluster.
    pub join: Vec<String>,
    /// Opens connections to members.
    pub connect: Connect,
    /// The maximum number of members that vote: 3 or 5. See [`wanted_copies`](crate::wanted_copies).
    pub max_voters: usize,
    /// The names and addresses of the other members. The store itself lists only those with a copy
    /// of its incarnation.
    pub others: KnownMembers,
    /// Maximum time for other members to answer before this one votes. One that starts asks them
    /// whether the cluster was recovered without it.
    pub patience: Duration,
}

/// Returns the names and addresses of members.
pub type KnownMembers = Arc<dyn Fn() -> Vec<(String, String)> + Send + Sync>;

/// Where a member is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// The address at which the other members reach it.
    pub address: String,
    /// Members of one zone may fail together, so copies and votes are spread over the zones.
    pub zone: String,
}

impl Store {
    /// Tells the other members that this one is at another place from now on.
    pub fn set_place(&self, place: Place) {
        self.shared.place.send_replace(place);
        self.shared.update_copy();
    }

    /// Removes a member's copy. If it votes, a standby takes its place, or the cluster continues with
    /// fewer voters.
    ///
    /// # Errors
    /// The members do not agree in time, for example because most voters are offline.
    pub async fn remove_member(&self, name: &str) -> Result<(), Status> {
        match self.parts().server() {
            Server::Copy(replica) => _ = replica.node.propose(members::remove(name)).await?,
            Server::Client(client) => client.delete(members::removal(name)).await?,
        }
        Ok(())
    }

    /// Tells other members that this machine is being switched off: they must neither hand their votes
    /// over to it nor give it a copy.
    pub fn announce_departure(&self) {
        self.shared.leaving.cancel();
        self.shared.update_copy();
    }

    /// Hands the vote over if no other member votes, so that the cluster continues when this member
    /// has stopped. Does nothing if no other one responds and is up to date.
    pub async fn hand_over_vote(&self) {
        if let Some(replica) = self.replica() {
            replica.hand_over_vote().await;
        }
    }

    /// Makes this member the only one with a copy, so that its records can be replaced. Does nothing
    /// without a leader.
    ///
    /// # Errors
    /// The members do not agree in time.
    pub async fn remove_others(&self) -> Result<(), Status> {
        if self.cluster_status().leader.is_none() {
            return Ok(());
        }
        let removed = async {
            self.demand_copy().await.remove_others().await;
        };
        self.shared.is_replacing.store(true, Ordering::Relaxed);
        timeout(REMOVAL_TIMEOUT, removed).await.map_err(|_| {
            self.shared.is_replacing.store(false, Ordering::Relaxed);
            Status::deadline_exceeded("the other members did not give up their votes in time")
        })
    }

    /// Takes a copy, even if the cluster has enough of them.
    async fn demand_copy(&self) -> Replica {
        loop {
            match self.parts().server() {
                Server::Copy(replica) => return replica,
                Server::Client(client) => client.invite_itself(),
            }
            _ = timeout(RETRY_DELAY, self.wait_for_copy()).await;
        }
    }
}

impl Replica {
    async fn hand_over_vote(&self) {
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

    async fn remove_others(&self) {
        let mut leadership = self.node.leadership.subscribe();
        self.remove_all_but_this().await;
        // fails only if the store has stopped
        _ = leadership.wait_for(|it| it.decides_alone).await;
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

/// What a new member has become.
pub(crate) enum Joined {
    Copy(Identity),
    Client(View),
}

/// The record of a member with a copy.
pub(crate) fn member(id: u64, name: &str, place: Place) -> Member {
    Member {
        id,
        name: name.to_owned(),
        address: place.address,
        protocol: PROTOCOL,
        serves_clients: true,
        zone: place.zone,
    }
}

/// Up to `count` of these members, at random. What a member asks of others must not grow with the cluster.
pub fn sample<T>(mut all: Vec<T>, count: usize) -> Vec<T> {
    if all.len() > count {
        for index in 0..count {
            let other = index + random_id().unsigned_abs() as usize % (all.len() - index);
            all.swap(index, other);
        }
        all.truncate(count);
    }
    all
}

/// Joins the cluster of one of the addresses. Retries until a member agrees.
pub(crate) async fn join(name: &str, options: &ClusterOptions) -> Joined {
    let new = new_identity();
    let registration = Registration {
        member: Some(member(new.member_id, name, options.place.clone())),
        may_be_client: true,
    };
    loop {
        for (name, address) in &latest_first(options).await {
            match register(registration.clone(), (name, address), &options.connect).await {
                Ok(cluster) => {
                    let cluster_id = cluster.cluster_id;
                    let copy = Joined::Copy(Identity { cluster_id, ..new });
                    return cluster.as_client.map_or(copy, Joined::Client);
                }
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

/// Keeps the record of this member current, and adds the first member of a new cluster. A member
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
