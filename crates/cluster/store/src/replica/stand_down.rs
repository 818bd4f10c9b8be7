//! A copy asks the other members whether the cluster continues without it, and then stands down.
//!
//! That happens when a recovery or restore has begun a later *incarnation* of the cluster, or when
//! the cluster still accepts the machine but no longer lists its copy (`Answer::Left`). The member
//! is then *superseded*, and a file beside its database, the *mark*, keeps it from voting after a
//! restart.
//!
//! If its own cluster refuses its certificate, the machine was *removed* (`Answer::Removed`). The
//! member then writes no mark: it shows the removal in its status, and keeps asking.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;

use super::Replica;
use crate::incarnation::{
    ANSWER_TIMEOUT, CONCURRENT_QUESTIONS, LEADERLESS_INTERVAL, MAX_ASKED, NewCluster,
    SUPERSEDED_FILE, client, compare, describe, last_shared_revision, read, report_refusal,
    superseded_by,
};
use crate::proto::peerpb::IdentifyRequest;
use crate::proto::peerpb::peer_client::PeerClient;
use crate::random::sample;
use crate::roles::MAX_LAG;
use crate::{ClusterOptions, members, wanted_copies};

/// The interval at which a member asks others.
const INTERVAL: Duration = Duration::from_secs(5);

/// The delay before others are asked again by a member that waits to vote.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// What another member says.
enum Answer {
    /// It has not answered in time, or its answer decides nothing.
    Inconclusive,
    /// It belongs to the same cluster, or to an earlier one.
    Known { has_leader: bool },
    /// Its cluster works, and this machine was removed from it.
    Removed { address: String },
    /// Its cluster continues without this member's copy.
    Left(NewCluster),
}

impl Replica {
    /// Asks the other members once for a cluster that continues without this member.
    pub(crate) async fn find_new_cluster(&self) -> Option<NewCluster> {
        let answers = self.ask_others(self.is_leaderless()).await;
        answers.into_iter().find_map(|answer| match answer {
            Answer::Left(cluster) => Some(cluster),
            Answer::Removed { address } => Some(NewCluster {
                address,
                is_open: false,
            }),
            Answer::Inconclusive | Answer::Known { .. } => None,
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

    /// Asks the other members in rounds, and returns when this member must restart.
    ///
    /// A voter that starts may vote once another member reports a leader, all have answered, or
    /// `patience` is over. `may_vote.cancel()` gives that permission.
    ///
    /// For example, m1 was recovered while the voters m2 and m3 were off. When these start, they
    /// must not elect a leader of the old cluster. m2 asks m1 first, and writes the mark. If m1
    /// admits it, m2 restarts to join m1. Otherwise m2 keeps asking, and never gets the permission.
    async fn stand_down(&self, patience: Duration) -> NewCluster {
        let (node, deadline) = (&self.node, Instant::now() + patience);
        let mark = self.dir().and_then(|dir| superseded_by(&dir));
        let mut is_superseded = mark.is_some();
        node.superseded_by.send_replace(mark);
        // the raft loop waits for this permission; a member without a vote cannot revive an earlier
        // cluster, so it starts at once
        if !is_superseded && !self.is_voter() {
            node.may_vote.cancel();
        }
        loop {
            let may_vote = node.may_vote.is_cancelled();
            if may_vote {
                // returns at once while there is no leader
                _ = timeout(INTERVAL, node.leader_lost()).await;
            }
            // the lack of a leader is suspicious only after the initial wait for the permission
            let is_starting = !may_vote && !is_superseded;
            let checks_membership = self.is_leaderless() && !is_starting;
            let mut is_leader_reported = false;
            let mut have_all_answered = true;
            let mut refused_by = None;
            for answer in self.ask_others(checks_membership).await {
                match answer {
                    Answer::Left(cluster) => {
                        self.write_mark(&cluster.address);
                        // restart, either to join the new cluster or to stop voting
                        if cluster.is_open || may_vote {
                            return cluster;
                        }
                        is_superseded = true;
                        refused_by = Some(cluster.address);
                    }
                    Answer::Removed { address } => refused_by = Some(address),
                    Answer::Known { has_leader } => is_leader_reported |= has_leader,
                    Answer::Inconclusive => have_all_answered = false,
                }
            }
            self.publish_refusal(refused_by, is_superseded);
            let is_vote_decided = may_vote || is_superseded;
            if is_vote_decided {
                if self.is_leaderless() {
                    sleep(LEADERLESS_INTERVAL).await;
                }
            } else if is_leader_reported || have_all_answered || Instant::now() >= deadline {
                node.may_vote.cancel();
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Shows in this member's status whether it is removed or superseded. `refused_by` is the
    /// address of a member that has refused it in this round.
    fn publish_refusal(&self, refused_by: Option<String>, is_superseded: bool) {
        let is_removed = refused_by.is_some() && !is_superseded;
        self.node.is_removed.send_replace(is_removed);
        // `superseded_by` has the address for a removed member too
        let keeps_known_address = is_superseded && refused_by.is_none();
        if !keeps_known_address {
            self.node.superseded_by.send_replace(refused_by);
        }
    }

    async fn ask_others(&self, checks_membership: bool) -> Vec<Answer> {
        let Some(reach) = &self.reach else {
            return Vec::new();
        };
        let others = self.others_to_ask(reach).into_iter();
        let questions = others.map(|(address, name)| async move {
            let client = client(&name, &address, &reach.connect);
            self.ask(client, address, checks_membership).await
        });
        let answers = stream::iter(questions).buffer_unordered(CONCURRENT_QUESTIONS);
        answers.collect().await
    }

    /// Returns the members to ask, as names by address. While there is a leader, only voters ask,
    /// and they skip the copies that are online. The leader also skips the clients that it hears.
    fn others_to_ask(&self, reach: &ClusterOptions) -> BTreeMap<String, String> {
        let node = &self.node;
        let members = node.members.borrow();
        let mut skipped = BTreeSet::from([node.member.name.clone()]);
        if !self.is_leaderless() {
            if !self.is_voter() {
                return BTreeMap::new();
            }
            let health = node.health.borrow();
            let online = health.members.iter().filter(|member| member.online);
            let online = online.filter_map(|member| members.get(&member.id));
            skipped.extend(online.map(|member| member.name.clone()));
        }
        let listed = members.values();
        let listed = listed.map(|member| (member.name.clone(), member.address.clone()));
        let mut others: Vec<_> = listed.collect();
        let leads = node.leadership.borrow().leads;
        // also ask a sample of the members without a copy, because a restore may have happened on
        // one of them
        if leads || self.is_leaderless() || members.len() < wanted_copies(reach.max_voters) {
            let has_copy = |name: &String| members.values().any(|member| member.name == *name);
            let known = (reach.others)().into_iter();
            let (copies, mut clients): (Vec<_>, Vec<_>) =
                known.partition(|(name, _)| has_copy(name));
            if leads {
                clients.retain(|(name, _)| !node.clients.is_heard(name));
            }
            others.extend(copies.into_iter().chain(sample(clients, MAX_ASKED)));
        }
        others.retain(|(name, _)| !skipped.contains(name));
        let others = others.into_iter().map(|(name, address)| (address, name));
        let mut others: BTreeMap<_, _> = others.collect();
        if members.is_empty() && others.is_empty() {
            // this member has joined but received nothing yet, so it knows no names
            let join = reach.join.iter();
            others.extend(join.map(|address| (address.clone(), String::new())));
        }
        others
    }

    /// Asks a member whether it belongs to a later incarnation. With `checks_membership`, a member
    /// of the same incarnation is also asked whether its cluster still lists this copy.
    async fn ask(
        &self,
        mut client: PeerClient<Channel>,
        address: String,
        checks_membership: bool,
    ) -> Answer {
        let own = &self.node.member.identity;
        let Ok(other) = describe(&mut client).await else {
            return Answer::Inconclusive;
        };
        let own_cluster = (read(&self.node.state()), own.cluster_id);
        let is_same_cluster = other.cluster_id == own.cluster_id;
        let has_leader = is_same_cluster && other.has_leader;
        // a member of this cluster answers a question about membership only when it has a leader
        let would_block = is_same_cluster && !other.has_leader;
        match compare((other.incarnation, other.cluster_id), own_cluster) {
            Ordering::Greater => {
                self.ask_later_incarnation(client, address, other.incarnation)
                    .await
            }
            Ordering::Equal if checks_membership && !would_block => {
                self.ask_membership(client, address, has_leader).await
            }
            _ => Answer::Known { has_leader },
        }
    }

    /// Asks whether a later incarnation admits this member, and decides whether to yield to it.
    async fn ask_later_incarnation(
        &self,
        mut client: PeerClient<Channel>,
        address: String,
        incarnation: i64,
    ) -> Answer {
        // with ID 0, this only tests whether the later cluster accepts this member's certificate
        let question = client.identify(IdentifyRequest { member_id: 0 });
        let answer = timeout(ANSWER_TIMEOUT, question).await;
        // without an answer, the cluster counts as closed to this member until it is asked again
        let is_open = matches!(answer, Ok(Ok(_)));
        if self.yields_to(incarnation, is_open) {
            return Answer::Left(NewCluster { address, is_open });
        }
        tracing::warn!(
            address,
            "ignoring a member that was recovered with outdated records: remove it, and let it \
             join again"
        );
        Answer::Known { has_leader: false }
    }

    /// Asks another member whether its cluster lists this copy. `has_leader`: the other member has
    /// reported a leader of this member's own cluster.
    async fn ask_membership(
        &self,
        mut client: PeerClient<Channel>,
        address: String,
        has_leader: bool,
    ) -> Answer {
        let own = &self.node.member.identity;
        let member_id = own.member_id;
        let question = client.identify(IdentifyRequest { member_id });
        let Ok(answer) = timeout(ANSWER_TIMEOUT, question).await else {
            return Answer::Inconclusive;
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
                Answer::Inconclusive
            }
            Err(_) => Answer::Inconclusive,
        }
    }

    /// Whether this member gives up its cluster for a later incarnation. `is_open`: that one admits it.
    ///
    /// It does so if most present voters had joined before the two histories parted. If m1 was off
    /// while m4 and m5 became two of the three voters, a recovery of m1 must not end their cluster.
    /// They follow m1 only if they have no leader and m1 admits them.
    fn yields_to(&self, incarnation: i64, is_open: bool) -> bool {
        let voters = self.node.roles.borrow().voters.clone();
        let (revision, joined) = {
            let state = self.node.state();
            (state.revision(), members::joined_at(&state))
        };
        let Some(shared) = last_shared_revision(incarnation, revision) else {
            return is_open;
        };
        // a voter that is no longer listed counts as known, because a restore removes the other
        // members first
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
