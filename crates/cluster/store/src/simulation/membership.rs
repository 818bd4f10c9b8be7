//! Changes the members: adds and removes them, and replaces those that have lost their disks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use testkit::Rng;
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;

/// Changes the members at random until `end`. Their number stays within one of `size`.
///
/// Each change waits until the cluster [is settled](is_settled): only then may a disk be lost
/// without losing data.
pub(super) async fn change(cluster: Arc<Cluster>, mut rng: Rng, size: usize, end: Instant) {
    let mut next_name = size;
    while Instant::now() < end {
        sleep(rng.millis(0..=15_000)).await;
        if !is_settled(&cluster) || Instant::now() >= end {
            continue;
        }
        let names: Vec<String> = names(&cluster);
        let Some(name) = rng.choose(&names) else {
            continue;
        };
        let recorder = &cluster.recorder;
        match rng.range(0..=2) {
            0 if names.len() >= 3 => {
                recorder.event(format!("{name} loses its disk"));
                cluster.join(&name).await;
                recorder.event(format!("{name} has joined with an empty disk"));
            }
            1 if names.len() >= size => {
                recorder.event(format!("{name} is removed"));
                let removed = cluster.remove(&name).await;
                // it does not know yet that it was removed
                sleep(rng.millis(0..=5_000)).await;
                removed.inspect(|process| process.crash());
            }
            _ if names.len() <= size => {
                let added = format!("m{next_name}");
                next_name += 1;
                recorder.event(format!("{added} joins"));
                cluster.join(&added).await;
            }
            _ => {}
        }
    }
}

fn names(cluster: &Cluster) -> Vec<String> {
    let members = cluster.members().into_iter();
    members.map(|member| member.options.name).collect()
}

/// Waits until the cluster [is settled](is_settled). Returns false if that takes longer than
/// `limit`.
pub(super) async fn settled(cluster: &Cluster, limit: Duration) -> bool {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        if is_settled(cluster) {
            return true;
        }
        sleep(Duration::from_millis(50)).await;
    }
    false
}

/// Whether a leader has finished assigning roles: the expected number of present members vote, and
/// the others are learners.
fn is_settled(cluster: &Cluster) -> bool {
    let members = cluster.members().into_iter();
    let present: BTreeSet<u64> = members
        .map(|member| member.options.identity.member_id)
        .collect();
    let expected = match present.len() {
        0..=2 => 1,
        3..=4 => 3,
        _ => cluster.max_voters,
    };
    cluster.running().iter().any(|process| {
        let roles = process.node.roles.borrow();
        let voters: BTreeSet<u64> = roles.voters.iter().copied().collect();
        process.node.leadership.borrow().leads
            && roles.voters_outgoing.is_empty()
            && voters.len() == expected
            && voters.is_subset(&present)
            && voters.len() + roles.learners.len() == present.len()
    })
}
