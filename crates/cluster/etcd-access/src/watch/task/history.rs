//! Checks that a server continues the history that a watch has delivered.
//!
//! etcd may have been restored from a backup while the watch was disconnected (`is_unverified`).
//! Three signs are checked in turn: the raft log has begun again, the server's revision is below
//! the delivered one, or the records at that revision differ from the delivered ones. After any of
//! them, the whole range is read again.

use std::sync::atomic::Ordering;

use etcd_client::{GetOptions, KeyValue, Txn, TxnOp};

use super::{Relist, StreamEnd, WATCHING, WatchTask};
use crate::server::Server;
use crate::{Error, KeyChange, Range, txn_records};

impl WatchTask {
    /// Verifies, once the server has accepted the watch, that it has the history that was delivered
    /// so far. Returns why the stream must end, or `None` if it may continue.
    pub(super) async fn handle_created(
        &mut self,
        server_revision: i64,
        server: &Server,
    ) -> Option<StreamEnd> {
        if self.is_unverified && self.etcd.is_external() {
            match self.etcd.is_restored(server, &self.range.start).await {
                Ok(false) => {}
                Ok(true) => {
                    tracing::warn!("the store was restored from a backup; listing the range again");
                    return Some(StreamEnd::RelistNeeded);
                }
                Err(error) => return Some(StreamEnd::Failed(error)),
            }
        }
        let known_revision = self.next_revision - 1;
        let is_behind = server_revision < known_revision;
        let has_same_history = if is_behind {
            Ok(false)
        } else if self.is_unverified {
            self.has_same_history().await
        } else {
            Ok(true)
        };
        match has_same_history {
            // a small range is listed after every disconnect; its check only detects rollbacks
            Ok(true) if self.is_unverified && self.relist == Relist::AfterDisconnect => {
                return Some(StreamEnd::RelistNeeded);
            }
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!(
                    revision = server_revision,
                    known_revision,
                    "the store was restored to an earlier state; listing the range again"
                );
                // a server that is behind may only lag; the list, which is linearizable, will tell
                if !is_behind {
                    self.etcd
                        .rollback_detector()
                        .record_rollback(server_revision);
                }
                return Some(StreamEnd::RelistNeeded);
            }
            Err(error) if error.is_compacted() => return Some(StreamEnd::RelistNeeded),
            Err(error) => return Some(StreamEnd::Failed(error)),
        }
        self.is_unverified = false;
        self.is_connected.store(true, Ordering::Relaxed);
        self.is_outage_logged = false;
        self.activity.succeed();
        None
    }

    /// Whether etcd's history agrees with what was delivered: at the known revision, the last
    /// change is the latest one in the range.
    ///
    /// For example, the watch has reached revision 100, and its last change wrote the key `a` at
    /// 90. A read at revision 100 must then find that same `a`, and no record written after 90.
    async fn has_same_history(&self) -> Result<bool, Error> {
        let at_known_revision = || GetOptions::new().with_revision(self.next_revision - 1);
        let last_change = self.last_change.as_ref();
        let last_revision =
            last_change.map_or(self.initial_revision, |change| change.record.mod_revision());
        let read_newer = |range: &Range| {
            let options = at_known_revision()
                .with_range(range.end.clone())
                .with_min_mod_revision(last_revision + 1)
                .with_keys_only()
                .with_limit(1);
            TxnOp::get(range.start.clone(), Some(options))
        };
        let read_last =
            |change: &KeyChange| TxnOp::get(change.record.key(), Some(at_known_revision()));
        // check only the ranges that the initial listing has read: the rest of the watched range
        // may have newer records that were never delivered
        let mut reads: Vec<TxnOp> = self.listed.iter().map(read_newer).collect();
        reads.extend(last_change.map(read_last));
        let response = self
            .etcd
            .read_txn(WATCHING, Txn::new().and_then(reads))
            .await?;
        let found = txn_records(&response);
        let expected = last_change.filter(|change| !change.deleted);
        Ok(match (expected, &found[..]) {
            (None, []) => true,
            (Some(change), [record]) => is_same_record(&change.record, record),
            _ => false,
        })
    }
}

fn is_same_record(a: &KeyValue, b: &KeyValue) -> bool {
    (a.key(), a.value(), a.mod_revision()) == (b.key(), b.value(), b.mod_revision())
}
