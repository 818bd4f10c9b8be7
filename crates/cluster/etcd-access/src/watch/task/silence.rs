//! Tells a range without changes from a watch that delivers none.
//!
//! etcd's gRPC proxy watches for all its clients with the token of the first. When that token has
//! expired, etcd cancels new and resumed watches, and the proxy does not tell its clients.

use std::time::Duration;

use etcd_client::{GetOptions, Txn, TxnOp, TxnOpResponse};
use tokio::time::{Instant, sleep};

use super::{StreamEnd, WATCHING, WatchTask};
use crate::server::Server;
use crate::{Error, Range, random_u64};

/// How long a watch may be silent before the range is read to look for missed changes. Applies
/// behind a proxy, and after a stream has stalled.
const PROXY_SILENCE: Duration = Duration::from_secs(5);
/// The same limit in all other cases.
const SILENCE: Duration = Duration::from_secs(120);
/// The time for a change to arrive, after a read has found it.
const DELIVERY: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After so many reads without a change, a watch is tried again.
const POLLS: usize = 60;

impl WatchTask {
    /// Returns when a stream has missed a change. The caller drops the future at each response.
    pub(super) async fn stalled(&self, server: &Server) -> StreamEnd {
        let (mut revision, mut checked) = (self.next_revision - 1, Instant::now());
        loop {
            sleep(PROXY_SILENCE).await;
            if !server.is_proxy() && !self.has_stalled && checked.elapsed() < SILENCE {
                continue;
            }
            match Box::pin(self.has_changed(&mut revision)).await {
                Ok(false) => checked = Instant::now(),
                Ok(true) => break,
                Err(error) => return ended_by(error),
            }
        }
        sleep(DELIVERY).await;
        let cause = tonic::Status::unavailable("the watch delivers no changes");
        StreamEnd::Stalled(Error::etcd(WATCHING, cause.into()))
    }

    /// Polls the range instead of watching it, for a proxy that does not open the watch. Asks for a
    /// new listing at the first change, or after `POLLS` reads.
    pub(super) async fn poll(&mut self, server: &Server) -> StreamEnd {
        let mut revision = self.next_revision - 1;
        if let Some(end) = self.handle_created(revision, server).await {
            return end;
        }
        for _ in 0..POLLS {
            match self.has_changed(&mut revision).await {
                Ok(false) => sleep(POLL_INTERVAL).await,
                Ok(true) => break,
                Err(error) => return ended_by(error),
            }
        }
        StreamEnd::RelistNeeded
    }

    /// Whether a record was written or deleted after `revision`. Advances `revision` to etcd's
    /// present one. A deleted key cannot be read, so deletions show only in the number of keys.
    async fn has_changed(&self, revision: &mut i64) -> Result<bool, Error> {
        let reads = [
            GetOptions::new().with_count_only().with_revision(*revision),
            GetOptions::new().with_count_only(),
            GetOptions::new()
                .with_min_mod_revision(*revision + 1)
                .with_keys_only()
                .with_limit(1),
        ];
        let Range { start, end } = &*self.range;
        let reads =
            reads.map(|options| TxnOp::get(start.clone(), Some(options.with_range(end.clone()))));
        let response = self
            .etcd
            .read_txn(WATCHING, Txn::new().and_then(reads))
            .await?;
        *revision = response
            .header()
            .map_or(*revision, |header| header.revision());
        Ok(match &response.op_responses()[..] {
            [
                TxnOpResponse::Get(before),
                TxnOpResponse::Get(now),
                TxnOpResponse::Get(written),
            ] => before.count() != now.count() || !written.kvs().is_empty(),
            _ => true,
        })
    }
}

fn ended_by(error: Error) -> StreamEnd {
    if error.is_compacted() {
        StreamEnd::RelistNeeded
    } else {
        StreamEnd::Failed(error)
    }
}

/// Returns a range end that covers the same keys, but that no other client uses. A proxy merges the
/// watches of equal ranges, and would attach a new watch to one that has stalled.
///
/// For example, the prefix `unit/` ends at `unit0`. The new end is `unit/`, the byte 0xff and eight
/// random bytes. This works because no key contains the bytes 0 or 0xff.
pub(super) fn unique_end(range: &Range) -> Vec<u8> {
    let random = random_u64().to_be_bytes();
    match range.end.split_last() {
        // a single key
        None => [&range.start[..], &[0], &random].concat(),
        // a last byte of 0 cannot be lowered, so this end stays as it is
        Some((0, _)) => range.end.clone(),
        Some((last, rest)) => [rest, &[last - 1, 0xff], &random].concat(),
    }
}
