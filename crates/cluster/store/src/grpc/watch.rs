//! The Watch service. Each stream has a task that reads the events of its watchers from the
//! history.
//!
//! A write sends no events itself. It only *marks* the watchers of its key as *unsynced* from its
//! revision on, which wakes their tasks. A slow client therefore delays no write.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{Access, Api};
use crate::node::Node;
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::watch_server::Watch;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use crate::proto::mvccpb::Event;
use crate::state::{BatchLimit, KeyRange, WatchFilter};
use crate::watch::UnsyncedWatchers;

/// The number of buffered responses for a slow client.
const MAX_RESPONSES: usize = 16;
/// The approximate maximum size of a response. Clients reject more than 4 MiB.
const LIMIT: BatchLimit = BatchLimit {
    events: 1_000,
    bytes: 1 << 20,
};
/// The interval of progress notifications, as in etcd.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
/// The watch ID of responses for the whole stream.
const NO_WATCH: i64 = -1;

#[tonic::async_trait]
impl Watch for Api {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let responses = self.open_watch_stream(request.into_inner());
        Ok(Response::new(Box::pin(responses)))
    }
}

impl Api {
    /// Serves the requests of a watch stream, and returns the responses.
    pub(crate) fn open_watch_stream(
        &self,
        requests: impl Stream<Item = Result<WatchRequest, Status>> + Unpin + Send + 'static,
    ) -> ReceiverStream<Result<WatchResponse, Status>> {
        let (responses, stream) = mpsc::channel(MAX_RESPONSES);
        os::task::spawn(ServerWatchStream::new(self, responses).run(requests));
        ReceiverStream::new(stream)
    }
}

/// A watch stream with its watchers, like etcd's `serverWatchStream`.
struct ServerWatchStream {
    node: Arc<Node>,
    unsynced: Arc<UnsyncedWatchers>,
    watches: BTreeMap<i64, Watcher>,
    next_id: i64,
    responses: mpsc::Sender<Result<WatchResponse, Status>>,
    closing: CancellationToken,
    access: Access,
}

struct Watcher {
    filter: WatchFilter,
    /// The next revision that the client needs.
    next: i64,
    /// Whether the client has asked for progress notifications.
    progress: bool,
}

/// What the history has for a watcher.
enum Backlog {
    /// Its next events, and the store's revision when they were read.
    Events { events: Vec<Event>, revision: i64 },
    /// A compaction at this revision has deleted its next events.
    Compacted(i64),
}

/// The client has closed the stream.
struct ClientGone;

impl ServerWatchStream {
    fn new(api: &Api, responses: mpsc::Sender<Result<WatchResponse, Status>>) -> Self {
        Self {
            node: Arc::clone(&api.node),
            unsynced: Arc::default(),
            watches: BTreeMap::new(),
            next_id: 0,
            responses,
            closing: api.closing.clone(),
            access: api.access,
        }
    }

    async fn run(mut self, requests: impl Stream<Item = Result<WatchRequest, Status>> + Unpin) {
        if let Ok(reason) = self.serve(requests).await {
            _ = self.responses.send(Err(Status::unavailable(reason))).await;
        }
    }

    /// Serves until the client closes the stream (an error), the server stops, or this member has
    /// lost the leader and misses events. Returns the reason in etcd's words.
    async fn serve(
        &mut self,
        mut requests: impl Stream<Item = Result<WatchRequest, Status>> + Unpin,
    ) -> Result<&'static str, ClientGone> {
        let node = Arc::clone(&self.node);
        let mut leader_lost = std::pin::pin!(node.leader_lost());
        let closing = self.closing.clone();
        let mut progress = progress_timer();
        loop {
            let wants_progress = self.watches.values().any(|watcher| watcher.progress);
            tokio::select! {
                () = closing.cancelled() => return Ok("etcdserver: server stopped"),
                () = &mut leader_lost => return Ok("etcdserver: no leader"),
                () = self.responses.closed() => return Err(ClientGone),
                request = requests.next() => {
                    let request = request.and_then(Result::ok).ok_or(ClientGone)?;
                    self.handle(request).await?;
                }
                () = self.unsynced.marked() => self.catch_up().await?,
                _ = progress.tick(), if wants_progress => self.send_watcher_progress().await?,
            }
        }
    }

    async fn handle(&mut self, request: WatchRequest) -> Result<(), ClientGone> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(mut create)) => {
                if create.key.is_empty() {
                    // an empty key with a range end means all keys
                    create.key = b"\0"[..].into();
                }
                match self.access.hide(&mut create.key, &create.range_end) {
                    Ok(()) => self.create(create).await,
                    Err(_) => self.refuse("etcdserver: permission denied").await,
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id).await,
            Some(RequestUnion::ProgressRequest(_)) => self.send_stream_progress().await,
            None => Ok(()),
        }
    }

    async fn create(&mut self, create: WatchCreateRequest) -> Result<(), ClientGone> {
        let filter = filter(&create);
        let id = match self.admit(&create, &filter) {
            Ok(id) => id,
            Err(why) => return self.refuse(why).await,
        };
        let revision = self.start(id, filter, &create);
        self.send(WatchResponse {
            header: self.node.header(revision),
            watch_id: id,
            created: true,
            ..Default::default()
        })
        .await
    }

    /// The ID of a new watcher, or the reason for refusing it in etcd's words.
    fn admit(
        &mut self,
        create: &WatchCreateRequest,
        filter: &WatchFilter,
    ) -> Result<i64, &'static str> {
        if filter.range.is_empty() {
            return Err("mvcc: watcher range is empty");
        }
        if create.watch_id == 0 {
            return Ok(self.free_id());
        }
        if self.watches.contains_key(&create.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream");
        }
        Ok(create.watch_id)
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Starts a watcher and returns the current revision. The state is locked, so that no write is
    /// missed between reading the revision and registering the watcher.
    fn start(&mut self, id: i64, filter: WatchFilter, create: &WatchCreateRequest) -> i64 {
        let node = Arc::clone(&self.node);
        let state = node.state();
        let now = state.revision();
        let next = match create.start_revision {
            0 => now + 1,
            // a negative revision comes before all others
            start => start.max(0),
        };
        node.watchers.add(&filter.range, &self.unsynced, id);
        if next <= now {
            self.unsynced.mark(id, next);
        }
        let progress = create.progress_notify;
        self.watches.insert(
            id,
            Watcher {
                filter,
                next,
                progress,
            },
        );
        now
    }

    async fn refuse(&self, why: &'static str) -> Result<(), ClientGone> {
        self.send(WatchResponse {
            header: self.node.header_now(),
            watch_id: NO_WATCH,
            created: true,
            canceled: true,
            cancel_reason: why.to_owned(),
            ..Default::default()
        })
        .await
    }

    /// Cancels a watcher. An unknown ID gets no response, as in etcd.
    async fn cancel(&mut self, id: i64) -> Result<(), ClientGone> {
        if !self.remove(id) {
            return Ok(());
        }
        self.send(WatchResponse {
            header: self.node.header_now(),
            watch_id: id,
            canceled: true,
            ..Default::default()
        })
        .await
    }

    fn remove(&mut self, id: i64) -> bool {
        let removed = self.watches.remove(&id);
        if let Some(watcher) = &removed {
            self.node
                .watchers
                .remove(&watcher.filter.range, &self.unsynced, id);
        }
        removed.is_some()
    }

    /// Sends pending events, with at most one response per watcher, so that a long backlog does not
    /// block the stream.
    async fn catch_up(&mut self) -> Result<(), ClientGone> {
        for (id, from) in self.unsynced.take() {
            self.catch_up_one(id, from).await?;
        }
        Ok(())
    }

    async fn catch_up_one(&mut self, id: i64, from: i64) -> Result<(), ClientGone> {
        match self.read(id, from) {
            Some(Backlog::Events { events, .. }) if events.is_empty() => Ok(()),
            Some(Backlog::Events { events, revision }) => {
                let header = self.node.header(revision);
                self.send(WatchResponse {
                    header,
                    watch_id: id,
                    events,
                    ..Default::default()
                })
                .await
            }
            Some(Backlog::Compacted(compacted)) => self.end_compacted(id, compacted).await,
            None => Ok(()),
        }
    }

    /// Reads the next events of a watcher, and marks the watcher again if there are more. Returns
    /// `None` if the watcher no longer exists.
    fn read(&mut self, id: i64, from: i64) -> Option<Backlog> {
        let watcher = self.watches.get_mut(&id)?;
        let state = self.node.state();
        let now = state.revision();
        let page = match state.events(&watcher.filter, from.max(watcher.next), LIMIT) {
            Ok(page) => page,
            Err(compacted) => return Some(Backlog::Compacted(compacted)),
        };
        watcher.next = page.next;
        if page.next <= now {
            self.unsynced.mark(id, page.next);
        }
        Some(Backlog::Events {
            events: page.events,
            revision: now,
        })
    }

    /// Cancels a watcher whose next events were compacted.
    async fn end_compacted(&mut self, id: i64, compacted: i64) -> Result<(), ClientGone> {
        self.remove(id);
        self.send(WatchResponse {
            header: self.node.header_now(),
            watch_id: id,
            canceled: true,
            compact_revision: compacted,
            ..Default::default()
        })
        .await
    }

    /// Sends a progress notification for the whole stream.
    async fn send_stream_progress(&mut self) -> Result<(), ClientGone> {
        let revision = self.sync_all().await?;
        let header = self.node.header(revision);
        self.send(WatchResponse {
            header,
            watch_id: NO_WATCH,
            ..Default::default()
        })
        .await
    }

    /// Sends all pending events and returns the revision up to which all watchers are synced.
    async fn sync_all(&mut self) -> Result<i64, ClientGone> {
        loop {
            // read the revision first: every write up to it has marked its watchers by then
            let revision = self.node.state().revision();
            let unread = self.unsynced.take();
            if unread.is_empty() {
                return Ok(revision);
            }
            for (id, from) in unread {
                self.catch_up_one(id, from).await?;
            }
        }
    }

    async fn send_watcher_progress(&mut self) -> Result<(), ClientGone> {
        let revision = self.sync_all().await?;
        let ids: Vec<i64> = self
            .watches
            .iter()
            .filter(|(_, watcher)| watcher.progress)
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            let header = self.node.header(revision);
            self.send(WatchResponse {
                header,
                watch_id: id,
                ..Default::default()
            })
            .await?;
        }
        Ok(())
    }

    async fn send(&self, response: WatchResponse) -> Result<(), ClientGone> {
        self.responses
            .send(Ok(response))
            .await
            .map_err(|_| ClientGone)
    }
}

impl Drop for ServerWatchStream {
    fn drop(&mut self) {
        for (id, watcher) in &self.watches {
            self.node
                .watchers
                .remove(&watcher.filter.range, &self.unsynced, *id);
        }
    }
}

/// The events that a watcher wants.
fn filter(create: &WatchCreateRequest) -> WatchFilter {
    let without = |filter: FilterType| create.filters.contains(&filter.into());
    WatchFilter {
        range: KeyRange::new(create.key.clone(), &create.range_end),
        puts: !without(FilterType::Noput),
        deletes: !without(FilterType::Nodelete),
        prev_kv: create.prev_kv,
    }
}

fn progress_timer() -> Interval {
    let start = Instant::now() + PROGRESS_INTERVAL;
    let mut timer = tokio::time::interval_at(start, PROGRESS_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}
