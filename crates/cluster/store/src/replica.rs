//! A member while it has a copy: its file, its raft loop and its connections.
//!
//! A *copy* has the records and takes part in raft. Members without one are clients; see `client`.

mod stand_down;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch as latch;

use crate::error::panic_message;
use crate::log::{DiskLog, Log, NewFile, run_blocking};
use crate::node::{Leadership, LocalMember, Node, Retention};
use crate::options::Place;
use crate::peers::{GrpcPeers, NoPeers, Peers};
use crate::proto::storepb::Identity;
use crate::raft_loop::RaftLoop;
use crate::raft_node::InitialState;
use crate::state::State;
use crate::{ClusterOptions, End, Error, NewCluster, Options, members};

/// The pause after a failed registration.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A running copy. Clones refer to the same one.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) node: Arc<Node>,
    end: latch::Receiver<Option<End>>,
    /// Set when the cluster turns out to continue without this copy, after a removal, recovery or
    /// restore.
    pub(crate) left_behind: latch::Receiver<Option<NewCluster>>,
    /// How to reach other members, if there may be any.
    pub(crate) reach: Option<Arc<ClusterOptions>>,
}

/// Creates the file of a copy without records.
pub(crate) async fn create(
    dir: &Path,
    identity: Identity,
    log: InitialState,
) -> Result<DiskLog, Error> {
    let dir = dir.to_owned();
    run_blocking(move || {
        let state = &State::default();
        let content = NewFile {
            identity,
            log,
            state,
        };
        DiskLog::open_or_create(&dir, content)
    })
    .await
}

impl Replica {
    /// Starts the copy in a file.
    pub(crate) async fn open(
        options: &Options,
        place: Place,
        disk: DiskLog,
        quota_exceeded: latch::Sender<bool>,
    ) -> Result<Self, Error> {
        let identity = disk.identity()?;
        let log = Log::Disk(Arc::new(disk));
        let cluster = options.cluster.as_ref();
        let member = LocalMember {
            identity,
            name: options.name.clone(),
            place,
            client_urls: options.client_urls.clone(),
            file: log.path().map(Into::into),
            quota_bytes: options.quota_bytes,
            quota_exceeded,
            max_voters: cluster.map_or(1, |cluster| cluster.max_voters),
            asks_first: cluster.is_some_and(|cluster| !cluster.join.is_empty()),
            retention: Retention::default(),
        };
        let Some(cluster) = cluster else {
            return Self::start(member, log, Arc::new(NoPeers)).await;
        };
        let connect = Arc::clone(&cluster.connect);
        let peers = GrpcPeers::new(identity.cluster_id, member.registration(), connect);
        let started = Self::start(member, log, Arc::new(peers)).await?;
        os::task::spawn(keep_registered(Arc::clone(&started.node)));
        let (sender, left_behind) = latch::channel(None);
        let replica = Self {
            left_behind,
            reach: Some(Arc::new(cluster.clone())),
            ..started
        };
        os::task::spawn(
            replica
                .clone()
                .follow_incarnations(cluster.patience, sender),
        );
        Ok(replica)
    }

    /// See [`Store::close`](crate::Store::close).
    pub(crate) async fn close(&self) -> End {
        self.node.closing.cancel();
        self.closed().await
    }

    /// See [`Store::closed`](crate::Store::closed).
    pub(crate) async fn closed(&self) -> End {
        crate::ended(self.end.clone()).await
    }

    /// Replays the log and starts the member.
    pub(crate) async fn start(
        member: LocalMember,
        log: Log,
        peers: Arc<dyn Peers>,
    ) -> Result<Self, Error> {
        let (node, raft_loop) = loop {
            let (recovered, state) = log.recover().await?;
            let protocol = members::protocol_of_others(&members::read(&state), &member.name);
            if protocol > members::PROTOCOL {
                return Err(Error::Protocol {
                    found: protocol,
                    known: members::PROTOCOL,
                });
            }
            let (node, queue) = Node::new(member.clone(), state, Arc::clone(&peers));
            match RaftLoop::start(Arc::clone(&node), log.clone(), recovered, queue).await {
                // the next attempt skips it
                Err(Error::Entry { index, reason }) => {
                    tracing::error!(index, reason, "skipping a log entry that cannot be applied");
                }
                started => break (node, started?),
            }
        };
        let (sender, end) = latch::channel(None);
        os::task::spawn(run(Arc::clone(&node), raft_loop.run(), sender));
        Ok(Self {
            node,
            end,
            left_behind: latch::channel(None).1,
            reach: None,
        })
    }
}

/// Runs the raft loop and reports how it ended. A panic is reported as an error, because it must
/// not look like an orderly stop.
pub(crate) async fn run(
    node: Arc<Node>,
    raft_loop: impl Future<Output = Result<(), Error>> + Send + 'static,
    end: latch::Sender<Option<End>>,
) {
    let ended = match os::task::spawn(raft_loop).await {
        Ok(ended) => ended,
        Err(died) => Err(Error::Panicked {
            reason: died.try_into_panic().map_or_else(
                |died| died.to_string(),
                |panic| panic_message(panic.as_ref()),
            ),
        }),
    };
    let ended = ended.map_err(Arc::new);
    if let Err(error) = &ended {
        tracing::error!(
            error = error.as_ref() as &dyn std::error::Error,
            "the store has stopped"
        );
        node.leadership.send_replace(Leadership::unknown());
    }
    node.closing.cancel();
    node.stopped.cancel();
    end.send_replace(Some(ended));
}

/// Keeps the record of this member current, and adds the first member of a new cluster. A member
/// that was removed does not return this way.
pub(crate) async fn keep_registered(node: Arc<Node>) {
    let mut registration = node.registration.subscribe();
    let mut members = node.members.subscribe();
    while !node.closing.is_cancelled() {
        let own = registration.borrow_and_update().clone();
        let is_outdated = {
            let known = members.borrow_and_update();
            match known.get(&own.id) {
                Some(recorded) => *recorded != own,
                None => known.is_empty() && node.leadership.borrow().decides_alone,
            }
        };
        if is_outdated && node.propose(members::put(&own)).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
            members.mark_changed();
        }
        tokio::select! {
            _ = members.changed() => {}
            _ = registration.changed() => {}
            () = node.closing.cancelled() => {}
        }
    }
}
