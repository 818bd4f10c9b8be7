//! Holders of leases. A lease that its holder renews in time must not expire.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use testkit::Rng;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::Cluster;
use crate::node::ProposeError;
use crate::proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use crate::proto::storepb::command::Op;
use crate::state::Reply;

/// The beginning of the keys that are attached to leases.
pub(super) const PREFIX: &str = "lease/";
/// Maximum time for a member to renew a lease. Then the holder tries another one.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Until when each lease must exist, by the clock of its holder.
#[derive(Debug, Default)]
pub(super) struct Deadlines(Mutex<BTreeMap<i64, Instant>>);

impl Deadlines {
    fn extend(&self, lease: i64, deadline: Instant) {
        let mut deadlines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = deadlines.entry(lease).or_insert(deadline);
        *known = deadline.max(*known);
    }

    /// The deadline of a lease; `None` if it was not promised to its holder.
    pub(super) fn get(&self, lease: i64) -> Option<Instant> {
        let deadlines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        deadlines.get(&lease).copied()
    }
}

/// Holds one lease after the other until `end`.
pub(super) async fn hold(
    cluster: Arc<Cluster>,
    deadlines: Arc<Deadlines>,
    mut rng: Rng,
    end: Instant,
) {
    while Instant::now() < end {
        sleep(rng.millis(0..=1_000)).await;
        if let Some((lease, ttl)) = grant(&cluster, &deadlines, &mut rng).await {
            renew(&cluster, &deadlines, &mut rng, (lease, ttl), end).await;
        }
    }
}

/// Grants a lease and attaches a key to it. Returns the lease with its TTL.
async fn grant(cluster: &Cluster, deadlines: &Deadlines, rng: &mut Rng) -> Option<(i64, Duration)> {
    let process = rng.choose(&cluster.running())?;
    let called = Instant::now();
    let ttl = rng.range(2..=8).cast_signed();
    let request = LeaseGrantRequest { id: 0, ttl };
    let reply = process.run(process.node.grant(request)).await?;
    let Ok(Reply::Grant(granted)) = reply else {
        return None;
    };
    let put = PutRequest {
        key: format!("{PREFIX}{}", granted.id).into(),
        lease: granted.id,
        ..Default::default()
    };
    let attached = process.run(process.node.propose(Op::Put(put))).await?;
    if matches!(attached, Err(ProposeError::Refused(_))) {
        return None;
    }
    let ttl = Duration::from_secs(granted.ttl.unsigned_abs());
    deadlines.extend(granted.id, called + ttl);
    Some((granted.id, ttl))
}

/// Renews a lease until the holder loses interest, or until it may have expired.
async fn renew(
    cluster: &Cluster,
    deadlines: &Deadlines,
    rng: &mut Rng,
    (lease, ttl): (i64, Duration),
    end: Instant,
) {
    let interest_ends = end.min(Instant::now() + rng.millis(0..=30_000));
    let mut deadline = Instant::now() + ttl;
    while Instant::now() < interest_ends.min(deadline) {
        let Some(process) = rng.choose(&cluster.running()) else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let called = Instant::now();
        let renewal = process.run(process.node.lease_seconds(vec![lease], true));
        match timeout(RENEWAL_TIMEOUT, renewal).await {
            Ok(Some(Ok(seconds))) if seconds == [0] => return,
            Ok(Some(Ok(seconds))) => {
                let left = Duration::from_secs(seconds[0].unsigned_abs());
                deadline = called + left;
                deadlines.extend(lease, deadline);
                sleep(ttl / 3).await;
            }
            _ => sleep(Duration::from_millis(20)).await,
        }
    }
}
