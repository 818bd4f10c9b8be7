//! Clients that watch keys, and continue on another member when a watch ends with an error.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt as _;
use testkit::Rng;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;

use super::checks::{WatchedChange, check_watch};
use super::cluster::Cluster;
use super::observer::{Observer, describe};
use crate::grpc::{Access, Api};
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};

/// A watch and the events that it has received.
pub(super) struct Watcher {
    cluster: Arc<Cluster>,
    pub(super) prefix: &'static str,
    /// The received events. A new section begins whenever a compaction has made the watch miss
    /// events.
    sections: Mutex<Vec<Section>>,
}

/// Events without interruption.
#[derive(Default)]
struct Section {
    /// The revision after which the events begin.
    start: i64,
    changes: Vec<WatchedChange>,
}

impl Section {
    fn last_revision(&self) -> i64 {
        let last = self.changes.last().map(|change| change.revision);
        last.unwrap_or(self.start)
    }
}

/// Why a watch has ended.
enum End {
    /// The stream or the member has failed. Another member can continue.
    Failed,
    /// The next events were compacted.
    Compacted(i64),
}

impl Watcher {
    pub(super) fn new(cluster: Arc<Cluster>, prefix: &'static str) -> Self {
        Self {
            cluster,
            prefix,
            sections: Mutex::new(vec![Section::default()]),
        }
    }

    /// Watches, forever.
    pub(super) async fn run(self: Arc<Self>, mut rng: Rng) {
        loop {
            if let End::Compacted(start) = self.watch(&mut rng).await {
                // the client reads the keys, and watches from there on
                let section = Section {
                    start,
                    changes: Vec::new(),
                };
                self.sections().push(section);
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Checks all received events.
    pub(super) fn check(&self, observer: &Observer) {
        for section in self.sections().iter() {
            let mut expected = observer.changes_after(section.start, self.prefix);
            expected.retain(|change| change.revision <= section.last_revision());
            if let Err(problem) = check_watch(&expected, &section.changes) {
                self.cluster.recorder.violation(problem);
            }
        }
    }

    /// The revision of the last event.
    pub(super) fn last_revision(&self) -> i64 {
        self.sections().last().map_or(0, Section::last_revision)
    }

    /// Watches on one member until that fails.
    async fn watch(&self, rng: &mut Rng) -> End {
        let Some(process) = rng.choose(&self.cluster.running()) else {
            return End::Failed;
        };
        let api = Api {
            node: Arc::clone(&process.node),
            closing: process.node.closing.clone(),
            access: Access::All,
        };
        let (requests, stream) = mpsc::channel(1);
        let mut responses = api.open_watch_stream(ReceiverStream::new(stream));
        let create = WatchCreateRequest {
            key: self.prefix.into(),
            range_end: format!("{}0", self.prefix.trim_end_matches('/')).into(),
            start_revision: self.last_revision() + 1,
            ..Default::default()
        };
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        _ = requests.send(Ok(request)).await;
        while let Some(Some(Ok(response))) = process.run(responses.next()).await {
            if response.canceled {
                return End::Compacted(response.compact_revision);
            }
            self.receive(response);
            // a slow client, sometimes
            if rng.percent(2) {
                sleep(rng.millis(0..=3_000)).await;
            }
        }
        End::Failed
    }

    fn receive(&self, response: WatchResponse) {
        let changes = response.events.into_iter().map(describe);
        if let Some(section) = self.sections().last_mut() {
            section.changes.extend(changes);
        }
    }

    fn sections(&self) -> MutexGuard<'_, Vec<Section>> {
        self.sections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
