//! Which of several clusters continues after one of them was recovered or restored.
//!
//! [`recover`](crate::recover) and [`restore`](crate::restore) begin a new *incarnation* of a cluster
//! with one member. The other members may still be able to continue the previous one, for example
//! when their power returns. Each member therefore asks the others before it votes, and later on
//! those that its cluster misses. If one of them belongs to a later incarnation, this member stands
//! down, unless that incarnation began with records from before most of the present voters.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::cluster::sample;
use crate::parts::Server;
use crate::peers::{Connect, channel};
use crate::proto::etcdserverpb::{PutRequest, RangeRequest};
use crate::proto::peerpb::peer_client::PeerClient;
use crate::proto::peerpb::{DescribeRequest, Description, IdentifyRequest};
use crate::proto::storepb::command::Op;
use crate::recovery::SKIPPED_REVISIONS;
use crate::replica::Replica;
use crate::roles::MAX_LAG;
use crate::state::State;
use crate::{ClusterOptions, HIDDEN_PREFIX, Store, members, wanted_copies};

/// The path of the request that machines may make after they were removed from the cluster: it tells
/// them that the cluster continues without them.
pub const DESCRIBE_PATH: &str = "/peerpb.Peer/Describe";

/// The key whose revision is the incarnation of the cluster.
const KEY: &str = "store/incarnation";
/// The file, beside the database, with the address of a member of a later incarnation. A member that
/// has it never votes again.
pub(crate) const SUPERSEDED_FILE: &str = "superseded-by";
/// The interval at which a member asks others.
const INTERVAL: Duration = Duration::from_secs(5);
/// The same while this member has no leader. After a restore, it must find the new cluster before the
/// leases of the machines end.
pub(crate) const LEADERLESS_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before others are asked again by a member that waits to vote.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum time for an answer. The next round of questions waits for it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of members that are asked at the same time.
const CONCURRENT_QUESTIONS: usize = 64;
/// The number of members without a copy that are asked in one round. Clients tell each other where the
/// cluster continues, so a few of them know as much as all.
const MAX_ASKED: usize = 8;

/// A cluster that continues without this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// The address of one of its members.
    pub address: String,
    /// Whether this member may join it. Otherwise the machine was removed from it.
    pub is_open: bool,
}

/// What another member says.
enum Answer {
    None,
    /// It belongs to the same cluster, or to an earlier one.
    Known {
        has_leader: bool,
    },
    /// Its cluster works, and this machine was removed from it.
    Removed {
        address: String,
    },
    Left(NewCluster),
}

/// Begins a new incarnation.
pub(crate) fn begin() -> Op {
    Op::Put(PutRequest {
        key: key().into(),
        ..Default::default()
    })
}

/// The incarnation of a cluster: the revision at which it was recovered or restored, or 0.
pub(crate) fn read(state: &State) -> i64 {
    let request = RangeRequest {
        key: key().into(),
        ..Default::default()
    };
    // the latest revision is never compacted
    let found = state.range(&request).unwrap_or_default().kvs;
    found.first().map_or(0, |kv| kv.mod_revision)
}

fn key() -> String {
    format!("{HIDDEN_PREFIX}{KEY}")
}

/// Compares another cluster with this one. Each is an incarnation and an ID: if two members have
/// both recovered the same cluster, the ID decides. Clusters that earlier releases have recovered
/// have no incarnation and cannot be compared.
pub(crate) fn compare(other: (i64, u64), own: (i64, u64)) -> Ordering {
    match (other.0, own.0) {
        (0, 0) => Ordering::Equal,
        _ => other.cmp(&own),
    }
}

/// The last revision of this cluster that a later incarnation has, if `revision` is the present one.
/// `None` if the two have parted before this cluster's own incarnation.
fn last_shared_revision(incarnation: i64, revision: i64) -> Option<i64> {
    let skipped = incarnation.saturating_sub(revision);
    let recoveries = skipped.saturating_add(SKIPPED_REVISIONS / 2) / SKIPPED_REVISIONS;
    (recoveries > 0).then(|| incarnation - 1 - recoveries.saturating_mul(SKIPPED_REVISIONS))
}

/// Returns the names and addresses of the members whose cluster a new store may join. The latest
/// incarnation comes first, and members that do not answer last. Those without a name keep their order:
/// another machine that joins at the same time may answer in their place.
pub(crate) async fn latest_first(options: &ClusterOptions) -> Vec<(String, String)> {
    let named = (options.others)();
    let addresses: BTreeSet<&String> = named.iter().map(|(_, address)| address).collect();
    let unnamed = options.join.iter().filter(|it| !addresses.contains(it));
    let unnamed: Vec<_> = unnamed
        .map(|address| (String::new(), address.clone()))
        .collect();
    let questions = sample(named, MAX_ASKED)
        .into_iter()
        .map(|(name, address)| async move {
            let described = describe(&mut client(&name, &address, &options.connect)).await;
            let cluster = described.ok().map(|it| (it.incarnation, it.cluster_id));
            (Reverse(cluster), (name, address))
        });
    let answers = stream::iter(questions).buffer_unordered(CONCURRENT_QUESTIONS);
    let mut answers: Vec<_> = answers.collect().await;
    answers.sort();
    let named = answers.into_iter().map(|(_, member)| member);
    named.chain(unnamed).collect()
}

pub(crate) fn client(name: &str, address: &str, connect: &Connect) -> PeerClient<Channel> {
    PeerClient::new(channel(name, address, connect))
}

pub(crate) async fn describe(client: &mut PeerClient<Channel>) -> Result<Description, Status> {
    let described = timeout(ANSWER_TIMEOUT, client.describe(DescribeRequest {})).await;
    match described {
        // an earlier release
        Ok(Err(status)) if status.code() == Code::Unimplemented => Ok(Description::default()),
        Ok(described) => Ok(described?.into_inner()),
        Err(_) => Err(Status::deadline_exceeded("no answer")),
    }
}

/// Logs that the member at an address does not accept this one.
pub(crate) fn report_refusal(address: &str) {
    tracing::error!(
        address,
        "the member refuses this machine's certificate: if the machine was removed from the cluster, run \
         \"fleetctl cluster join\" to return"
    );
}

/// Returns the address of a member that continues without the store that was in `dir`, if it was
/// [set aside](crate::set_aside) for this reason.
pub fn superseded_by(dir: &Path) -> Option<String> {
    std::fs::read_to_string(dir.join(SUPERSEDED_FILE)).ok()
}

impl Store {
    /// Waits until this member must restart, because the cluster continues without it: it was removed, or
    /// others continue as a new cluster after [`recover`](crate::recover) or
    /// [`restore`](crate::restore).
    ///
    /// If the new cluster is open, this store must be [set aside](crate::set_aside), and a new one
    /// can join there. Otherwise the store must be opened again, and does not vote any more.
    pub async fn left_behind(&self) -> NewCluster {
        found(self.shared.left_behind.subscribe()).await
    }

    /// Whether the member `name` at `address` answers, and has a leader.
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
    pub async fn find_new_cluster(&self) -> Option<NewCluster> {
        self.replica()?.find_new_cluster().await
    }
}

/// Waits until a new cluster is found.
pub(crate) async fn found(mut left_behind: watch::Receiver<Option<NewCluster>>) -> NewCluster {
    if let Ok(found) = left_behind.wait_for(Option::is_some).await
        && let Some(cluster) = &*found
    {
        return cluster.clone();
    }
    // the store has stopped, or has no others
    std::future::pending().await
}

impl Replica {
    async fn find_new_cluster(&self) -> Option<NewCluster> {
        let answers = self.ask_others(self.is_leaderless()).await;
        answers.into_iter().find_map(|answer| match answer {
            Answer::Left(cluster) => Some(cluster),
            Answer::Removed { address } => Some(NewCluster {
                address,
                is_open: false,
            }),
            Answer::None | Answer::Known { .. } => None,
        })
    }

    /// Lets this member vote unless another one is in a later incarnation, and continues to look for
    /// one.
    pub(crate) async fn follow_incarnations(
        self,
        patience: Duration,
        left_behind: watch::Sender<Option<NewCluster>>,
    ) {
        let closing = self.node.closing.clone();
        let found = closing.run_until_cancelled(self.stand_down(patience)).await;
        left_behind.send_replace(found);
    }

    /// Waits until this member must restart.
    async fn stand_down(&self, patience: Duration) -> NewCluster {
        let (node, deadline) = (&self.node, Instant::now() + patience);
        let mark = self.dir().and_then(|dir| superseded_by(&dir));
        let mut is_superseded = mark.is_some();
        node.superseded_by.send_replace(mark);
        if !is_superseded && !self.is_voter() {
            node.may_vote.cancel();
        }
        loop {
            let may_vote = node.may_vote.is_cancelled();
            if may_vote {
                // returns at once while there is no leader
                _ = timeout(INTERVAL, node.leader_lost()).await;
            }
            let is_in_doubt = self.is_leaderless() && (may_vote || is_superseded);
            let (mut has_leader, mut is_silent, mut removed_by) = (false, false, None);
            for answer in self.ask_others(is_in_doubt).await {
                match answer {
                    Answer::Left(cluster) => {
                        self.write_mark(&cluster.address);
                        if cluster.is_open || may_vote {
                            return cluster;
                        }
                        is_superseded = true;
                        removed_by = Some(cluster.address);
                    }
                    Answer::Removed { address } => removed_by = Some(address),
                    Answer::Known { has_leader: has } => has_leader |= has,
                    Answer::None => is_silent = true,
                }
            }
            if removed_by.is_some() || !is_superseded {
                node.superseded_by.send_replace(removed_by);
            }
            if may_vote || is_superseded {
                if self.is_leaderless() {
                    sleep(LEADERLESS_INTERVAL).await;
                }
            } else if has_leader || !is_silent || Instant::now() >= deadline {
                node.may_vote.cancel();
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn ask_others(&self, is_in_doubt: bool) -> Vec<Answer> {
        let Some(reach) = &self.reach else {
            return Vec::new();
        };
        let others = self.others_to_ask(reach).into_iter();
        let questions = others.map(|(address, name)| async move {
            let client = client(&name, &address, &reach.connect);
            self.ask(client, address, is_in_doubt).await
        });
        let answers = stream::iter(questions).buffer_unordered(CONCURRENT_QUESTIONS);
        answers.collect().await
    }

    /// The addresses and names of the other members. With a leader, only voters ask, and only those
    /// that the leader misses. Only the leader knows which clients it misses.
    fn others_to_ask(&self, reach: &ClusterOptions) -> BTreeMap<String, String> {
        let node = &self.node;
        let members = node.members.borrow();
        let mut present = BTreeSet::from([node.member.name.clone()]);
        if !self.is_leaderless() {
            if !self.is_voter() {
                return BTreeMap::new();
            }
            let health = node.health.borrow();
            let online = health.members.iter().filter(|member| member.online);
            let online = online.filter_map(|member| members.get(&member.id));
            present.extend(online.map(|member| member.name.clone()));
        }
        let listed = members.values();
        let listed = listed.map(|member| (member.name.clone(), member.address.clone()));
        let mut others: Vec<_> = listed.collect();
        let leads = node.leadership.borrow().leads;
        if leads || self.is_leaderless() || members.len() < wanted_copies(reach.max_voters) {
            let has_copy = |name: &String| members.values().any(|member| member.name == *name);
            let known = (reach.others)().into_iter();
            let (copies, mut rest): (Vec<_>, Vec<_>) = known.partition(|(name, _)| has_copy(name));
            if leads {
                rest.retain(|(name, _)| !node.clients.is_heard(name));
            }
            others.extend(copies.into_iter().chain(sample(rest, MAX_ASKED)));
        }
        others.retain(|(name, _)| !present.contains(name));
        let others = others.into_iter().map(|(name, address)| (address, name));
        let mut others: BTreeMap<_, _> = others.collect();
        if members.is_empty() && others.is_empty() {
            // it has joined, but received nothing yet
            let join = reach.join.iter();
            others.extend(join.map(|address| (address.clone(), String::new())));
        }
        others
    }

    /// Asks a member. Without a leader, this member is in doubt whether it still belongs to the same
    /// cluster.
    async fn ask(
        &self,
        mut client: PeerClient<Channel>,
        address: String,
        is_in_doubt: bool,
    ) -> Answer {
        let own = &self.node.member.identity;
        let Ok(other) = describe(&mut client).await else {
            return Answer::None;
        };
        let own_cluster = (read(&self.node.state()), own.cluster_id);
        let has_leader = other.has_leader && other.cluster_id == own.cluster_id;
        match compare((other.incarnation, other.cluster_id), own_cluster) {
            Ordering::Greater => {
                let question = client.identify(IdentifyRequest { member_id: 0 });
                let answer = timeout(ANSWER_TIMEOUT, question).await;
                // asked again if there is no answer
                let is_open = matches!(answer, Ok(Ok(_)));
                if self.yields_to(other.incarnation, is_open) {
                    return Answer::Left(NewCluster { address, is_open });
                }
                tracing::warn!(
                    address,
                    "ignoring a member that was recovered with outdated records: remove it, and let it \
                     join again"
                );
                return Answer::Known { has_leader: false };
            }
            // a member of this cluster without a leader would wait for one before it answers
            Ordering::Equal
                if is_in_doubt && (has_leader || other.cluster_id != own.cluster_id) => {}
            _ => return Answer::Known { has_leader },
        }
        let member_id = own.member_id;
        let question = client.identify(IdentifyRequest { member_id });
        let Ok(answer) = timeout(ANSWER_TIMEOUT, question).await else {
            return Answer::None;
        };
        match answer {
            Ok(answer) => {
                let cluster = answer.into_inner();
                let is_member = cluster.cluster_id == own.cluster_id && !cluster.is_removed;
                if is_member || !self.is_leaderless() {
                    return Answer::Known { has_leader };
                }
                let is_open = true;
                Answer::Left(NewCluster { address, is_open })
            }
            Err(status) if status.code() == Code::Unauthenticated => {
                report_refusal(&address);
                if has_leader {
                    return Answer::Removed { address };
                }
                Answer::None
            }
            Err(_) => Answer::None,
        }
    }

    /// Whether this member gives up its cluster for a later incarnation. `is_open`: that one admits it.
    ///
    /// A machine that was off while most voters were replaced must not end their cluster.
    fn yields_to(&self, incarnation: i64, is_open: bool) -> bool {
        let voters = self.node.roles.borrow().voters.clone();
        let (revision, joined) = {
            let state = self.node.state();
            (state.revision(), members::joined_at(&state))
        };
        let Some(shared) = last_shared_revision(incarnation, revision) else {
            return is_open;
        };
        // a restore removes the other members first
        let was_known = |id: &&u64| joined.get(*id).is_none_or(|joined| *joined <= shared);
        let knew_majority = voters.iter().filter(was_known).count() * 2 > voters.len();
        knew_majority || (is_open && self.is_leaderless())
    }

    /// Finds a standby that can take over the only vote. It must respond now: the cluster would
    /// depend on it.
    pub(crate) async fn find_successor(&self) -> Option<u64> {
        let connect = &self.reach.as_ref()?.connect;
        let own = &self.node.member.identity;
        let candidates: Vec<_> = {
            let (members, health) = (self.node.members.borrow(), self.node.health.borrow());
            let (roles, listed) = (self.node.roles.borrow(), health.members.iter());
            let ready = listed
                .filter(|it| it.online && it.lag <= MAX_LAG && roles.learners.contains(&it.id));
            ready
                .filter_map(|it| members.get(&it.id).cloned())
                .collect()
        };
        for member in candidates {
            let mut client = client(&member.name, &member.address, connect);
            if let Ok(answer) = describe(&mut client).await
                && answer.cluster_id == own.cluster_id
                && !answer.is_leaving
            {
                return Some(member.id);
            }
        }
        None
    }

    fn is_leaderless(&self) -> bool {
        self.node.leadership.borrow().leader.is_none()
    }

    fn is_voter(&self) -> bool {
        let (roles, own_id) = (
            self.node.roles.borrow(),
            self.node.member.identity.member_id,
        );
        roles.voters.contains(&own_id) || roles.voters_outgoing.contains(&own_id)
    }

    fn dir(&self) -> Option<PathBuf> {
        let file = self.node.member.file.as_deref()?;
        file.parent().map(Path::to_owned)
    }

    /// Notes that this store must not vote any more, also after a restart.
    fn write_mark(&self, address: &str) {
        let Some(dir) = self.dir() else { return };
        let path = dir.join(SUPERSEDED_FILE);
        if let Err(error) = std::fs::write(&path, address) {
            tracing::error!(path = %path.display(), %error, "cannot note that the cluster continues elsewhere");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_recovery_counts() {
        for (other, own, expected) in [
            ((0, 7), (0, 7), Ordering::Equal),
            ((5, 7), (0, 9), Ordering::Greater),
            ((0, 9), (5, 7), Ordering::Less),
            ((5, 1), (6, 0), Ordering::Less),
            // two members have recovered the same cluster
            ((5, 8), (5, 7), Ordering::Greater),
            // recovered by a release that does not record it
            ((0, 8), (0, 7), Ordering::Equal),
        ] {
            assert_eq!(compare(other, own), expected, "{other:?} and {own:?}");
        }
    }
}
