//! The task that follows the store for all readers of the mirror, and the ways to wait for it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use etcd_access::{Error, Range, RangeWatch, WatchHandle};
use etcd_client::{Compare, CompareOp, GetOptions, Txn, TxnOp, TxnOpResponse};
use model::{ChangeSet, Cluster};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{Contents, Mirror};
use crate::Registry;
use crate::records::Keyspace;

/// How long a change may take to arrive before the feed asks the store whether there is any.
const USUAL_LAG: Duration = Duration::from_millis(20);

/// How long the watch may deliver nothing that a reader waits for, before the records are listed again.
const MAX_STANDSTILL: Duration = Duration::from_secs(5);

/// Where a [`Registry`] and its clones find their feed.
pub(crate) type FeedSlot = Mutex<Weak<Shared>>;

/// A handle that keeps the mirror running. Cheap to clone.
#[derive(Clone)]
pub struct Feed(Arc<Shared>);

pub(crate) struct Shared {
    registry: Registry,
    state: Arc<Mutex<State>>,
    /// Signals each new snapshot.
    published: watch::Receiver<()>,
    /// Gives the task a watch in place of its present one.
    watches: mpsc::UnboundedSender<RangeWatch>,
    /// Held while etcd is asked whether any record has changed, for which it reads them all.
    asking: tokio::sync::Mutex<()>,
    _task: AbortOnDropHandle<()>,
}

struct State {
    contents: Arc<Contents>,
    /// A later revision than that of `contents`, at which the store had the same records.
    unchanged_until: i64,
    /// For each reader, what has changed since its snapshot.
    unread: BTreeMap<u64, ChangeSet>,
    watch: WatchHandle,
    /// Whether `contents` come from this watch.
    is_listed: bool,
    /// How many rollbacks of the store were known when the watch began.
    rollbacks: u64,
}

impl Registry {
    /// Returns the feed of the mirror, and starts it if none runs. A new one has no records yet.
    pub fn feed(&self) -> Feed {
        let mut slot = self.feed.lock();
        alive(&slot).unwrap_or_else(|| {
            let feed = Feed::start(self.clone());
            *slot = Arc::downgrade(&feed.0);
            feed
        })
    }

    /// Returns the feed of the mirror if it runs.
    pub fn running_feed(&self) -> Option<Feed> {
        alive(&self.feed.lock())
    }

    fn watch_everything(&self) -> RangeWatch {
        let listed = self.keyspace.everything_except_history();
        RangeWatch::large(self.etcd.clone(), self.keyspace.everything(), listed)
    }

    fn rollbacks(&self) -> u64 {
        *self.etcd.rollback_detector().rollbacks().borrow()
    }

    /// Whether the records are as in a snapshot: none is newer, and there are as many. That needs no
    /// history, which etcd may have compacted.
    async fn still_has(&self, contents: &Contents) -> Result<bool, Error> {
        let ranges = self.keyspace.everything_except_history();
        let next_revision = contents.cluster.revision + 1;
        let has_no_newer = |Range { start, end }: &Range| {
            Compare::mod_revision(start.clone(), CompareOp::Less, next_revision)
                .with_range(end.clone())
        };
        let count = |Range { start, end }: &Range| {
            let options = GetOptions::new().with_range(end.clone()).with_count_only();
            TxnOp::get(start.clone(), Some(options))
        };
        let txn = Txn::new()
            .when(Vec::from_iter(ranges.iter().map(has_no_newer)))
            .and_then(Vec::from_iter(ranges.iter().map(count)));
        let response = self.etcd.read_txn("checking the mirror", txn).await?;
        let counts = response
            .op_responses()
            .into_iter()
            .map(|answer| match answer {
                TxnOpResponse::Get(counted) => counted.count(),
                _ => 0,
            });
        Ok(response.succeeded() && counts.sum::<i64>() == contents.keys)
    }
}

fn alive(feed: &Weak<Shared>) -> Option<Feed> {
    let shared = feed.upgrade()?;
    (!shared.watches.is_closed()).then_some(Feed(shared))
}

impl Feed {
    fn start(registry: Registry) -> Feed {
        let (rollbacks, watch) = (registry.rollbacks(), registry.watch_everything());
        let state = Arc::new(Mutex::new(State {
            contents: Arc::default(),
            unchanged_until: 0,
            unread: BTreeMap::new(),
            watch: watch.handle(),
            is_listed: false,
            rollbacks,
        }));
        let (publisher, published) = watch::channel(());
        let (watches, next_watches) = mpsc::unbounded_channel();
        let keyspace = Arc::clone(&registry.keyspace);
        let task = follow(keyspace, watch, next_watches, state.clone(), publisher);
        Feed(Arc::new(Shared {
            registry,
            state,
            published,
            watches,
            asking: Default::default(),
            _task: AbortOnDropHandle::new(os::task::spawn(task)),
        }))
    }

    /// Returns the latest snapshot.
    pub fn cluster(&self) -> Cluster {
        self.0.state.lock().contents.cluster.clone()
    }

    /// Returns a reader that begins with the latest snapshot.
    pub fn reader(&self) -> Mirror {
        let mut state = self.0.state.lock();
        let reader = state
            .unread
            .last_key_value()
            .map_or(0, |(last, _)| last + 1);
        state.unread.insert(reader, ChangeSet::default());
        Mirror {
            feed: self.clone(),
            reader,
            contents: Arc::clone(&state.contents),
            earlier_event_records: state.contents.event_records,
        }
    }

    /// Waits until a snapshot has at least this revision.
    pub async fn wait_for_revision(&self, revision: i64) {
        self.wait_until(|state| state.is_listed && state.contents.cluster.revision >= revision)
            .await;
    }

    /// Waits until there is another snapshot than this one.
    pub(super) async fn wait_for_successor(&self, known: &Arc<Contents>) {
        self.wait_until(|state| !Arc::ptr_eq(&state.contents, known))
            .await;
    }

    async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        let mut published = self.0.published.clone();
        let reached = published.wait_for(|()| condition(&self.0.state.lock()));
        assert!(reached.await.is_ok(), "the feed of the mirror has panicked");
    }

    /// Waits until the latest snapshot has all changes up to a revision that the store has just
    /// reported. Waits through any outage.
    ///
    /// The records are listed again if the store has reported none, or if the watch cannot be
    /// trusted: it stands still, or it may still show the store from before a rollback.
    #[boxed::future]
    pub async fn catch_up(&self, revision: Option<i64>) {
        let watch = self.0.state.lock().watch.clone();
        self.wait_for_revision(0).await;
        let has_caught_up = match revision {
            Some(revision) => self.follow_until(revision, &watch).await,
            None => false,
        };
        if !has_caught_up {
            self.replace_watch(&watch);
            self.wait_for_revision(0).await;
        }
    }

    /// Waits for the changes up to a revision. Returns false if this watch will not deliver them.
    ///
    /// The revision may belong to a key outside of the watch, such as one in the vault or one of
    /// another program. The embedded store then reports its progress on request. An external etcd is
    /// asked whether any record has changed.
    async fn follow_until(&self, revision: i64, watch: &WatchHandle) -> bool {
        let registry = &self.0.registry;
        let mut progressed_at = Instant::now();
        while progressed_at.elapsed() < MAX_STANDSTILL {
            let contents = {
                let state = self.0.state.lock();
                if state.watch != *watch || state.rollbacks != registry.rollbacks() {
                    return false;
                }
                if state.contents.cluster.revision.max(state.unchanged_until) >= revision {
                    return true;
                }
                Arc::clone(&state.contents)
            };
            watch.request_progress();
            _ = timeout(USUAL_LAG, self.wait_for_revision(revision)).await;
            if self.0.state.lock().contents.cluster.revision != contents.cluster.revision {
                progressed_at = Instant::now();
            } else if let Ok(_asking) = self.0.asking.try_lock()
                && registry.is_external()
                && matches!(registry.still_has(&contents).await, Ok(true))
            {
                let mut state = self.0.state.lock();
                if Arc::ptr_eq(&contents, &state.contents) {
                    state.unchanged_until = state.unchanged_until.max(revision);
                }
            }
        }
        false
    }

    /// Begins a new watch, unless another reader has replaced this one meanwhile.
    fn replace_watch(&self, distrusted: &WatchHandle) {
        let mut state = self.0.state.lock();
        if state.watch == *distrusted {
            state.rollbacks = self.0.registry.rollbacks();
            let watch = self.0.registry.watch_everything();
            (state.watch, state.is_listed) = (watch.handle(), false);
            // fails only after a panic, which the next wait reports
            _ = self.0.watches.send(watch);
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.0.state.lock().watch.is_connected()
    }

    pub(super) fn take_changes(&self, reader: u64) -> (Arc<Contents>, ChangeSet) {
        let mut state = self.0.state.lock();
        let changes = state.unread.insert(reader, ChangeSet::default());
        (
            Arc::clone(&state.contents),
            changes.unwrap_or(ChangeSet::All),
        )
    }

    pub(super) fn remove_reader(&self, reader: u64) {
        self.0.state.lock().unread.remove(&reader);
    }
}

/// Applies all updates that have arrived, publishes the result, and waits for the next ones.
async fn follow(
    keyspace: Arc<Keyspace>,
    mut watch: RangeWatch,
    mut next_watches: mpsc::UnboundedReceiver<RangeWatch>,
    state: Arc<Mutex<State>>,
    published: watch::Sender<()>,
) {
    let mut contents = Contents::default();
    loop {
        let mut next_update = tokio::select! {
            biased;
            Some(next_watch) = next_watches.recv() => {
                watch = next_watch;
                continue;
            }
            update = watch.next() => Some(update),
        };
        let mut changes = ChangeSet::default();
        while let Some(update) = next_update {
            contents.apply_update(&keyspace, update, &mut changes);
            next_update = watch.try_next();
        }
        // free the previous snapshot outside of the lock
        let _previous = {
            let mut state = state.lock();
            for unread in state.unread.values_mut() {
                unread.merge_bounded(&changes);
            }
            (state.is_listed, state.unchanged_until) = (state.watch == watch.handle(), 0);
            std::mem::replace(&mut state.contents, Arc::new(contents.clone()))
        };
        published.send_replace(());
    }
}
