//! The task behind a [`RangeWatch`](super::RangeWatch): lists the range, watches it, and recovers.
//!
//! The watch begins one revision after the list, so that no change is missed or delivered twice.
//! When a stream breaks, the next one continues where it ended. The range is listed again if
//!
//! - etcd has compacted the next revision, or
//! - etcd was rolled back. Its revision may have grown beyond the known one again in the meantime.
//!   So the task compares the record that it saw last with what etcd had at that revision. A record
//!   that is the same in both histories proves little; small ranges are therefore listed after
//!   every disconnect.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{
    EventType, GetOptions, KeyValue, Txn, TxnOp, WatchOptions, WatchResponse, WatchStream,
};
use tokio::sync::mpsc;

use super::{KeyChange, RangeUpdate};
use crate::error::attempt;
use crate::list::{Listing, list};
use crate::server::Server;
use crate::{Backoff, Error, Etcd, Range, txn_records};

/// The longest delay between attempts to reconnect.
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(5);

const WATCHING: &str = "watching the registry";

/// When to list the range again after a disconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relist {
    AfterDisconnect,
    IfNeeded,
}

pub(super) struct WatchTask {
    etcd: Arc<Etcd>,
    /// The ranges that are listed.
    listed: Vec<Range>,
    /// The range that is watched; contains the listed ones.
    range: Range,
    relist: Relist,
    updates: mpsc::Sender<RangeUpdate>,
    is_connected: Arc<AtomicBool>,
    /// The first revision that has not been delivered.
    next_revision: i64,
    /// Changes up to this revision are not part of the watch.
    initial_revision: i64,
    /// The latest change in the range that was delivered.
    last_change: Option<KeyChange>,
    /// A stream has ended since the last verification: etcd may have been rolled back.
    is_unverified: bool,
    /// The present outage has been logged.
    is_outage_logged: bool,
}

/// Why a watch stream ended.
enum StreamEnd {
    /// The next revision is not available: the range must be listed.
    RelistNeeded,
    /// The [`RangeWatch`](super::RangeWatch) was dropped.
    ReceiverDropped,
    /// The connection or the server failed.
    Failed(Error),
}

impl WatchTask {
    pub(super) fn new(
        etcd: Arc<Etcd>,
        listed: Vec<Range>,
        range: Range,
        next_revision: i64,
        relist: Relist,
        updates: mpsc::Sender<RangeUpdate>,
        is_connected: Arc<AtomicBool>,
    ) -> Self {
        WatchTask {
            etcd,
            listed,
            range,
            relist,
            updates,
            is_connected,
            next_revision,
            initial_revision: next_revision - 1,
            last_change: None,
            is_unverified: false,
            is_outage_logged: false,
        }
    }

    /// Runs until the receiver is dropped.
    pub(super) async fn run(mut self) {
        if self.next_revision > 0 && !self.watch().await {
            return;
        }
        while self.list().await && self.watch().await {}
    }

    /// Lists the range and delivers the snapshot. Returns false if the receiver was dropped.
    async fn list(&mut self) -> bool {
        let mut backoff = reconnect_backoff();
        loop {
            match list(&self.etcd, &self.listed).await {
                Ok(Listing { revision, records }) => {
                    self.next_revision = revision + 1;
                    self.initial_revision = 0;
                    self.is_unverified = false;
                    let deleted = false;
                    let changes = Vec::from_iter(
                        records
                            .into_iter()
                            .map(|record| KeyChange { record, deleted }),
                    );
                    let latest = changes.iter().max_by_key(|it| it.record.mod_revision());
                    self.last_change = latest.cloned();
                    return self.send(changes, true).await;
                }
                Err(error) => self.back_off(&mut backoff, &error).await,
            }
        }
    }

    /// Watches until the range must be listed again. Returns false if the receiver was dropped.
    async fn watch(&mut self) -> bool {
        let mut backoff = reconnect_backoff();
        loop {
            let revision_before = self.next_revision;
            let end = self.run_stream().await;
            self.is_connected.store(false, Ordering::Relaxed);
            if self.next_revision != revision_before {
                backoff.reset();
            }
            match end {
                StreamEnd::RelistNeeded => return true,
                StreamEnd::ReceiverDropped => return false,
                StreamEnd::Failed(error) => {
                    self.is_unverified = true;
                    self.back_off(&mut backoff, &error).await;
                }
            }
        }
    }

    /// Opens a stream at the current server and delivers its changes until it ends.
    async fn run_stream(&mut self) -> StreamEnd {
        let etcd = self.etcd.clone();
        let (turn, server) = etcd.current_server();
        let end = match self.open_stream(server).await {
            Ok(stream) => self.read_stream(stream, server).await,
            Err(error) => StreamEnd::Failed(error),
        };
        if let StreamEnd::Failed(_) = end {
            etcd.fail_over(turn);
        }
        end
    }

    async fn open_stream(&self, server: &Server) -> Result<WatchStream, Error> {
        let options = WatchOptions::new()
            .with_range(self.range.end.clone())
            .with_start_revision(self.next_revision)
            .with_progress_notify();
        let mut client = server.watch();
        // boxed: the client's future is large, and this task may live as long as the process
        let opening = Box::pin(client.watch(self.range.start.clone(), Some(options)));
        attempt(WATCHING, self.etcd.attempt_timeout(), server.call(opening)).await
    }

    async fn read_stream(&mut self, mut stream: WatchStream, server: &Server) -> StreamEnd {
        loop {
            let end = match stream.message().await {
                Ok(Some(response)) => self.handle_response(&response, server).await,
                Ok(None) => Some(StreamEnd::Failed(Error::TimedOut {
                    operation: WATCHING,
                })),
                Err(error) => Some(StreamEnd::Failed(Error::etcd(WATCHING, error))),
            };
            if let Some(end) = end {
                return end;
            }
        }
    }

    /// Handles one response. Returns why the stream has ended, if it has.
    async fn handle_response(
        &mut self,
        response: &WatchResponse,
        server: &Server,
    ) -> Option<StreamEnd> {
        self.etcd.record_contact();
        let revision = response.header().map_or(0, |header| header.revision());
        if response.compact_revision() > 0 {
            tracing::info!(
                revision = self.next_revision,
                "the store has compacted the next revision; listing the range again"
            );
            return Some(StreamEnd::RelistNeeded);
        }
        if response.canceled() {
            return Some(canceled(response.cancel_reason(), server).await);
        }
        if response.created() {
            return self.handle_created(revision, server).await;
        }
        // a negative id answers a request for progress, which may overtake changes
        if response.watch_id() < 0 {
            return None;
        }
        self.deliver_changes(response, revision).await
    }

    /// Verifies, once the server has accepted the watch, that it has the history that was delivered
    /// so far.
    async fn handle_created(&mut self, server_revision: i64, server: &Server) -> Option<StreamEnd> {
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
        let has_same_history = if self.is_unverified && !is_behind {
            self.has_same_history().await
        } else {
            Ok(!is_behind)
        };
        match has_same_history {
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
        None
    }

    /// Whether etcd's history agrees with what was delivered: at the known revision, the last
    /// change is the latest one in the range.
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
        // only the listed ranges: records in the others may be newer than the snapshot's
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

    async fn deliver_changes(
        &mut self,
        response: &WatchResponse,
        header_revision: i64,
    ) -> Option<StreamEnd> {
        let changes: Vec<KeyChange> = response.events().iter().filter_map(key_change).collect();
        // while a watch catches up, the header's revision is ahead of the changes
        let revision = changes
            .last()
            .map_or(header_revision, |change| change.record.mod_revision());
        self.next_revision = self.next_revision.max(revision + 1);
        let revision = self.next_revision - 1;
        self.etcd.rollback_detector().observe(revision);
        if let Some(last) = changes.last() {
            self.last_change = Some(last.clone());
        }
        let is_received = self.send(changes, false).await;
        (!is_received).then_some(StreamEnd::ReceiverDropped)
    }

    /// Delivers an update. Returns false if the receiver was dropped.
    async fn send(&self, changes: Vec<KeyChange>, is_complete: bool) -> bool {
        let update = RangeUpdate {
            revision: self.next_revision - 1,
            is_complete,
            changes,
        };
        self.updates.send(update).await.is_ok()
    }

    /// Logs a failure and waits before the next attempt.
    async fn back_off(&mut self, backoff: &mut Backoff, error: &Error) {
        self.log_failure(error);
        self.etcd.back_off(backoff).await;
    }

    /// Only the first failure of an outage is a warning.
    fn log_failure(&mut self, error: &Error) {
        let error = error as &dyn std::error::Error;
        if !std::mem::replace(&mut self.is_outage_logged, true) {
            tracing::warn!(error, "lost the connection to the store, reconnecting")
        } else {
            tracing::debug!(error, "cannot reconnect to the store yet")
        }
    }
}

/// Explains why the server canceled a watch.
async fn canceled(reason: &str, server: &Server) -> StreamEnd {
    let status = tonic::Status::unavailable(format!("the watch was canceled: {reason}"));
    // an expired token is one possible reason, and a new one does no harm in other cases
    let cause = server.refresh_token().await.err().unwrap_or(status.into());
    StreamEnd::Failed(Error::etcd(WATCHING, cause))
}

fn reconnect_backoff() -> Backoff {
    Backoff::new(Duration::from_millis(50), MAX_RECONNECT_DELAY)
}

fn is_same_record(a: &KeyValue, b: &KeyValue) -> bool {
    (a.key(), a.value(), a.mod_revision()) == (b.key(), b.value(), b.mod_revision())
}

fn key_change(event: &etcd_client::Event) -> Option<KeyChange> {
    let deleted = event.event_type() == EventType::Delete;
    event.kv().map(|record| KeyChange {
        record: record.clone(),
        deleted,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn embedded_store_reports_a_compacted_revision() {
        let store = store::Store::in_memory().await.unwrap();
        let channel = etcd_client::Channel::Tonic(store.channel());
        let mut client = etcd_client::Client::from_channel(channel, None)
            .await
            .unwrap();
        for value in ["1", "2", "3"] {
            client.put("/fleet/x", value, None).await.unwrap();
        }
        client.compact(3, None).await.unwrap();

        let server = Server::new(client, None);
        let etcd = Arc::new(Etcd::new(vec![server], Duration::from_secs(10)));
        let (sender, _updates) = mpsc::channel(1);
        let range = Range::prefix("/fleet/");
        let compacted_revision = 2;
        let mut task = WatchTask::new(
            etcd,
            vec![range.clone()],
            range,
            compacted_revision,
            Relist::IfNeeded,
            sender,
            Arc::default(),
        );
        assert!(matches!(task.run_stream().await, StreamEnd::RelistNeeded));
    }
}
