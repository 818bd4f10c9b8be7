//! The task behind a [`RangeWatch`](super::RangeWatch): lists the range, watches it, and recovers.
//!
//! The watch begins one revision after the list, so that no change is missed or delivered twice.
//! When a stream breaks, the next one continues where it ended. The range is listed again if
//!
//! - etcd has compacted the next revision, or
//! - etcd was rolled back. Its revision does not always show that: the watch is at 100, etcd is
//!   restored to 80, and is at 110 when the watch reconnects. So `history` compares the record that
//!   was delivered last with what etcd has at 100. That record may be the same in both histories,
//!   so small ranges are listed after every disconnect.
//!
//! A stream can also *stall*: it stays open, but misses a change. The range is then listed again
//! too. This happens behind etcd's gRPC proxy, where each watch therefore gets a range end of its
//! own, and is replaced by polling if it does not open. `silence` has the details.

mod history;
mod silence;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{EventType, WatchOptions, WatchResponse, WatchStream};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use super::{KeyChange, RangeUpdate};
use crate::client::health::Activity;
use crate::error::attempt;
use crate::list::{Listing, list};
use crate::server::Server;
use crate::{Backoff, Error, Etcd, Range};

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
    range: Arc<Range>,
    relist: Relist,
    updates: mpsc::Sender<RangeUpdate>,
    is_connected: Arc<AtomicBool>,
    /// The first revision that has not been delivered; 0 before the first list.
    next_revision: i64,
    /// For a watch that began without a list, the revision after which it began. 0 after a list.
    initial_revision: i64,
    /// The latest change in the range that was delivered.
    last_change: Option<KeyChange>,
    /// A stream has ended since the last verification: etcd may have been rolled back.
    is_unverified: bool,
    /// The present outage has been logged.
    is_outage_logged: bool,
    /// A stream has missed a change, and none has delivered one since.
    has_stalled: bool,
    activity: Arc<Activity>,
    pub(super) progress_wanted: Arc<Notify>,
}

/// Why a watch stream ended.
enum StreamEnd {
    /// The next revision is not available: the range must be listed.
    RelistNeeded,
    /// The [`RangeWatch`](super::RangeWatch) was dropped.
    ReceiverDropped,
    /// The connection or the server failed.
    Failed(Error),
    /// The stream is open, but has missed a change.
    Stalled(Error),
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
            activity: etcd.health.track(),
            range: etcd.note_watch(range),
            etcd,
            listed,
            relist,
            updates,
            is_connected,
            next_revision,
            initial_revision: next_revision - 1,
            last_change: None,
            is_unverified: false,
            is_outage_logged: false,
            has_stalled: false,
            progress_wanted: Arc::default(),
        }
    }

    /// Runs until the receiver is dropped.
    pub(super) async fn run(mut self) {
        let skips_first_list = self.next_revision > 0;
        if skips_first_list && !self.watch().await {
            return;
        }
        loop {
            if !self.list().await {
                return;
            }
            if !self.watch().await {
                return;
            }
        }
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
                    let latest = changes
                        .iter()
                        .max_by_key(|change| change.record.mod_revision());
                    self.last_change = latest.cloned();
                    let is_complete = true;
                    return self.send(changes, is_complete).await;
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
                StreamEnd::Stalled(error) => {
                    self.has_stalled = true;
                    self.log_failure(&error);
                    return true;
                }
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
            Err(Error::TimedOut { .. }) if server.is_proxy() => Box::pin(self.poll(server)).await,
            Err(error) => StreamEnd::Failed(error),
        };
        if let StreamEnd::Failed(_) | StreamEnd::Stalled(_) = end {
            etcd.fail_over(turn);
        }
        end
    }

    async fn open_stream(&self, server: &Server) -> Result<WatchStream, Error> {
        let end = if server.is_proxy() {
            silence::unique_end(&self.range)
        } else {
            self.range.end.clone()
        };
        let options = WatchOptions::new()
            .with_range(end)
            .with_start_revision(self.next_revision)
            .with_progress_notify();
        let mut client = server.watch();
        // boxed: the client's future is large, and this task may live as long as the process
        let opening = Box::pin(client.watch(self.range.start.clone(), Some(options)));
        attempt(WATCHING, self.etcd.attempt_timeout(), server.call(opening)).await
    }

    async fn read_stream(&mut self, mut stream: WatchStream, server: &Server) -> StreamEnd {
        loop {
            let message = tokio::select! {
                biased;
                message = stream.message() => message,
                end = self.stalled(server), if self.etcd.is_external() => return end,
                () = self.progress_wanted.notified(), if !self.etcd.is_external() => {
                    // the next message reports a failure
                    _ = stream.request_progress().await;
                    continue;
                }
            };
            let end = match message {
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
        // Ignore etcd's answer to a progress request, which has a negative ID. It may overtake
        // changes, so its revision does not prove that they were delivered.
        if response.watch_id() < 0 && self.etcd.is_external() {
            return None;
        }
        self.deliver_changes(response, revision).await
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
            self.has_stalled = false;
        }
        let is_complete = false;
        let is_received = self.send(changes, is_complete).await;
        (!is_received).then_some(StreamEnd::ReceiverDropped)
    }

    /// Delivers an update. Returns false if the receiver was dropped.
    async fn send(&self, changes: Vec<KeyChange>, is_complete: bool) -> bool {
        let count = changes.len() as u64;
        self.etcd
            .watched_records
            .fetch_add(count, Ordering::Relaxed);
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

    /// Only the first failure of an outage is a warning. A refusal is a warning each time.
    fn log_failure(&mut self, error: &Error) {
        self.etcd.health.note_failure(&self.activity, error);
        let is_known_outage = self.is_outage_logged && error.is_unreachable();
        self.is_outage_logged = true;
        let error = error as &dyn std::error::Error;
        if is_known_outage {
            tracing::debug!(error, "cannot reconnect to the store yet")
        } else {
            tracing::warn!(error, "lost the connection to the store, reconnecting")
        }
    }
}

/// Explains why the server canceled a watch.
async fn canceled(reason: &str, server: &Server) -> StreamEnd {
    let status = tonic::Status::unavailable(format!("the watch was canceled: {reason}"));
    // An expired token is one possible reason, and a new one does no harm in other cases. Keep a
    // token from the last second, so that watches that are canceled together share one login.
    let cause = server
        .refresh_token(Instant::now().checked_sub(Duration::from_secs(1)))
        .await
        .err()
        .unwrap_or(status.into());
    StreamEnd::Failed(Error::etcd(WATCHING, cause))
}

fn reconnect_backoff() -> Backoff {
    Backoff::new(Duration::from_millis(50), MAX_RECONNECT_DELAY)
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
