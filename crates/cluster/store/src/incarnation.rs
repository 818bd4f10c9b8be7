//! Which of several clusters continues after one of them was recovered or restored.
//!
//! [`recover`](crate::recover) and [`restore`](crate::restore) begin a new *incarnation* of a cluster
//! with one member. The other members may still be able to continue the previous one, for example
//! when their power returns. Each member therefore asks the others for their incarnation before it
//! votes. Afterwards, the voters keep asking the members that are offline.
//!
//! A member that finds a later incarnation gives up its own cluster. The exception is a recovery
//! from outdated records: if m1 was off while m4 and m5 joined and became two of the three voters,
//! a recovery of m1 does not end their working cluster. `Replica::yields_to` has the exact rule.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::peers::{Connect, channel};
use crate::proto::etcdserverpb::{PutRequest, RangeRequest};
use crate::proto::peerpb::peer_client::PeerClient;
use crate::proto::peerpb::{DescribeRequest, Description};
use crate::proto::storepb::command::Op;
use crate::random::sample;
use crate::state::State;
use crate::{ClusterOptions, HIDDEN_PREFIX};

/// The path of the request that machines may make after they were removed from the cluster: it tells
/// them that the cluster continues without them.
pub const DESCRIBE_PATH: &str = "/peerpb.Peer/Describe";

/// The key whose revision is the incarnation of the cluster.
const KEY: &str = "store/incarnation";

/// The number of revisions that a new cluster skips, like etcd's `--bump-revision`.
pub(crate) const SKIPPED_REVISIONS: i64 = 1_000_000_000;

/// The file, beside the database, with the address of a member of a later incarnation. A member that
/// has it never votes again.
pub(crate) const SUPERSEDED_FILE: &str = "superseded-by";
/// The interval at which a member without a leader asks others. It is short, because after a
/// restore the member must find the new cluster before the leases of the machines end.
pub(crate) const LEADERLESS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for an answer. The next round of questions waits for it.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of members that are asked at the same time.
pub(crate) const CONCURRENT_QUESTIONS: usize = 64;
/// The number of members without a copy that are asked in one round. Clients tell each other where the
/// cluster continues, so a few of them know as much as all.
pub(crate) const MAX_ASKED: usize = 8;

/// A cluster that continues without this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// The address of one of its members.
    pub address: String,
    /// Whether this member may join it. Otherwise the machine was removed from it.
    pub is_open: bool,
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

/// The last revision of this cluster that a later incarnation has, if `revision` is the present
/// one. `None` if the two have parted before this cluster's own incarnation.
///
/// A recovery at revision 500 skips `SKIPPED_REVISIONS` and writes one key, so its incarnation is
/// 1,000,000,501. Seen from revision 800, the distance rounds to one recovery, and the result is
/// 500.
pub(crate) fn last_shared_revision(incarnation: i64, revision: i64) -> Option<i64> {
    let skipped = incarnation.saturating_sub(revision);
    let recoveries = skipped.saturating_add(SKIPPED_REVISIONS / 2) / SKIPPED_REVISIONS;
    (recoveries > 0).then(|| incarnation - 1 - recoveries.saturating_mul(SKIPPED_REVISIONS))
}

/// Returns the names and addresses of the members whose cluster a new store may join. The latest
/// incarnation comes first, and members that do not answer last.
///
/// The remaining addresses of `options.join` follow in their given order, with an empty name. They
/// are not asked, because another machine that joins at the same time may answer in their place.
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
