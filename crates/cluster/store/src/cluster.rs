//! Several stores as one cluster: joining, removing members, and their status.
//!
//! Only a few members have a *copy* of the records. They are *voters* in raft, or *standbys*
//! without a vote. The other members are *clients*, and pass their requests on to a copy.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::incarnation::{NewCluster, client, describe, found, latest_first};
use crate::members::Members;
use crate::node::Request;
use crate::options::{ClusterOptions, Place, member};
use crate::parts::Server;
use crate::peers::register;
use crate::proto::peerpb::{Registration, View};
use crate::proto::storepb::Identity;
use crate::replica::Replica;
use crate::status::ClusterStatus;
use crate::{Store, members, new_identity};

/// The delay before the members are asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum time for the votes of removed members to end.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for another member to take over the only vote.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);

impl Store {
    /// Tells the other members that this member has a new address or zone.
    pub fn set_place(&self, place: Place) {
        self.shared.place.send_replace(place);
        self.shared.update_copy();
    }

    /// Removes a member's copy. If it votes, a standby takes its place, or the cluster continues with
    /// fewer voters.
    ///
    /// # Errors
    /// The members do not agree in time, for example because most voters are offline.
    #[boxed::future]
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
    #[boxed::future]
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
    #[boxed::future]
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

    /// Waits until this member must restart, because the cluster continues without it: it was removed, or
    /// others continue as a new cluster after [`recover`](crate::recover) or
    /// [`restore`](crate::restore).
    ///
    /// If the new cluster admits this member ([`NewCluster::is_open`]), this store must be [set
    /// aside](crate::set_aside), and a new one can join there. Otherwise the store must be opened
    /// again, and does not vote any more.
    pub async fn left_behind(&self) -> NewCluster {
        found(self.shared.left_behind.subscribe()).await
    }

    /// Whether the member `name` at `address` answers, and has a leader.
    #[boxed::future]
    pub async fn has_leader_at(&self, name: &str, address: &str) -> bool {
        let connect = match self.parts().server() {
            Server::Copy(replica) => replica.reach.map(|it| it.connect.clone()),
            Server::Client(client) => Some(client.cluster.connect.clone()),
        };
        let Some(connect) = connect else { return false };
        let described = describe(&mut client(name, address, &connect)).await;
        described.is_ok_and(|it| it.has_leader)
    }

    /// Asks other members for a cluster that continues without this one's copy.
    #[boxed::future]
    pub async fn find_new_cluster(&self) -> Option<NewCluster> {
        self.replica()?.find_new_cluster().await
    }

    /// Describes the cluster. This works without a leader.
    pub fn cluster_status(&self) -> ClusterStatus {
        match self.parts().server() {
            Server::Copy(replica) => replica.node.cluster_status(),
            Server::Client(client) => client.cluster_status(),
        }
    }

    /// The names of the members from which the leader has not heard lately. Empty unless this member
    /// leads.
    pub fn silent_members(&self) -> watch::Receiver<Vec<String>> {
        self.shared.silent_members.subscribe()
    }

    /// Waits until the leader is another one than `previous`, and returns its name: `None` if there
    /// is none, an empty name if it is unknown.
    pub async fn leader_after(&self, previous: Option<&str>) -> Option<String> {
        let mut parts = self.shared.parts.subscribe();
        loop {
            let server = parts.borrow_and_update().server();
            let leader = async {
                match &server {
                    Server::Copy(replica) => replica.node.leader_after(previous).await,
                    Server::Client(client) => client.leader_after(previous).await,
                }
            };
            tokio::select! {
                biased;
                leader = leader => return leader,
                // fails only if the sender is dropped, which `self` owns
                _ = parts.changed() => {}
            }
        }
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

    /// Removes all other members with one proposal, so that a failure cannot remove only some of
    /// them. Repeats the proposal until they are gone.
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
