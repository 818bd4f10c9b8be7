//! An embedded etcd-compatible key-value store: etcd's v3 API over gRPC, replicated with raft.
//!
//! [`Store::open`] keeps the data in a directory, [`Store::in_memory`] does not. Both run the same
//! code: raft commits a command, the log makes it durable, and then it is applied and acknowledged.
//! With [`Options::cluster`], several stores form a cluster: each is a member with a full copy, and
//! serves all requests.
//!
//! Keys that begin with [`HIDDEN_PREFIX`] are reserved. Only [`Store::service`] gives access to
//! them.
//!
//! | module | purpose |
//! |---|---|
//! | `state` | the replicated state machine: revisions of keys, transactions, leases; pure |
//! | `raft_node` | raft as a function from inputs to outputs; pure |
//! | `roles` | which members vote; pure |
//! | `links` | which voter should lead when a link is broken; pure |
//! | `disk` | what a member does when its disk hangs |
//! | `log` | the database file with the raft log and the state |
//! | `raft_loop` | the loop that moves requests through raft and the log to the state |
//! | `members` | the list of members, which is part of the state |
//! | `peers` | the connections to the other members |
//! | `cluster` | joining and leaving a cluster, and its status |
//! | `recovery` | backups, and new clusters from what is left |
//! | `incarnation` | stands down if the cluster continues without this member |
//! | `quota` | refuses writes when the data takes too much memory |
//! | `lease_queue` | when leases expire |
//! | `node` | the member as the gRPC services use it: reads, proposals, keep-alives |
//! | `watch` | finds the watchers of a key that was written |
//! | `grpc` | etcd's services |
//! | `serve` | listeners, and connections within the process |

mod cluster;
mod disk;
mod error;
mod grpc;
mod incarnation;
mod lease_queue;
mod links;
mod log;
mod members;
mod node;
mod peers;
mod proto;
mod quota;
mod raft_loop;
mod raft_node;
mod recovery;
mod roles;
mod serve;
#[cfg(test)]
mod simulation;
mod state;
mod watch;

pub use cluster::{ClusterOptions, ClusterStatus, KnownMembers, MemberStatus, Role};
pub use disk::DiskTest;
pub use error::Error;
pub use incarnation::{DESCRIBE_PATH, NewCluster, superseded_by};
pub use log::MemoryLog;
pub use peers::{Connect, Connection};
pub use recovery::{check_backup, copy_records, last_set_aside, recover, restore, set_aside};
pub use serve::Service;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch as latch;

use error::panic_message;
use log::{DiskLog, Log, NewFile, run_blocking};
use node::{Leadership, LocalMember, Node, Retention, random_id};
use peers::{GrpcPeers, NoPeers, Peers};
use proto::storepb::Identity;
use raft_loop::RaftLoop;
use raft_node::InitialState;
use state::State;

/// The default of [`Options::quota_bytes`]: 1 GiB.
pub const DEFAULT_QUOTA_BYTES: usize = 1 << 30;

/// The beginning of the keys that etcd's API neither shows nor changes.
pub const HIDDEN_PREFIX: &str = "\0";

/// A running store. Clones refer to the same store. It runs until [`Store::close`] is called or its
/// disk fails, even if all handles are dropped.
#[derive(Clone)]
pub struct Store {
    node: Arc<Node>,
    end: latch::Receiver<Option<End>>,
    left_behind: latch::Receiver<Option<NewCluster>>,
    /// How to reach other members, if there may be any.
    reach: Option<Reach>,
}

/// How to reach other members, see [`ClusterOptions`].
#[derive(Clone)]
struct Reach {
    connect: Connect,
    join: Vec<String>,
    others: KnownMembers,
}

/// Options of [`Store::open`].
#[derive(Clone)]
pub struct Options {
    /// The directory of the database file. It is created if necessary.
    pub dir: PathBuf,
    /// The member's name, as `etcdctl member list` shows it.
    pub name: String,
    /// The URLs at which clients reach the store, as `etcdctl member list` shows them.
    pub client_urls: Vec<String>,
    /// The maximum size of all records and their history in memory (etcd's
    /// `--quota-backend-bytes`). Beyond it, writes fail with etcd's `database space exceeded`;
    /// deletions and compactions still succeed.
    pub quota_bytes: usize,
    /// How this store and others form a cluster. `None` if it stays alone.
    pub cluster: Option<ClusterOptions>,
}

/// How the store stopped: by [`Store::close`], or with an error.
type End = Result<(), Arc<Error>>;

impl Store {
    /// Opens the store in `options.dir` with all acknowledged data. All leases start with their
    /// full TTL.
    ///
    /// If the directory has no store, a new one is created. It joins the cluster of
    /// [`ClusterOptions::join`], which may take until one of its members answers.
    ///
    /// # Errors
    /// The file is in use by another process, damaged, of a newer format, or cannot be read or
    /// written. Each error has the path of the file.
    pub async fn open(options: Options) -> Result<Self, Error> {
        let dir = options.dir.clone();
        let existing = run_blocking(move || DiskLog::open(&dir)).await?;
        let disk = match existing {
            Some(disk) => disk,
            None => create(&options).await?,
        };
        let identity = disk.identity()?;
        let log = Log::Disk(Arc::new(disk));
        let cluster = options.cluster.as_ref();
        let member = LocalMember {
            identity,
            name: options.name.clone(),
            address: cluster.map_or_else(String::new, |cluster| cluster.address.clone()),
            client_urls: options.client_urls,
            file: log.path().map(Into::into),
            quota_bytes: options.quota_bytes,
            max_voters: cluster.map_or(1, |cluster| cluster.max_voters),
            asks_first: cluster.is_some_and(|cluster| !cluster.join.is_empty()),
            retention: Retention::default(),
        };
        let Some(cluster) = options.cluster else {
            return Self::start(member, log, Arc::new(NoPeers)).await;
        };
        let ClusterOptions { connect, join, .. } = cluster;
        let peers = GrpcPeers::new(
            identity.cluster_id,
            member.registration(),
            Arc::clone(&connect),
        );
        let store = Self::start(member, log, Arc::new(peers)).await?;
        tokio::spawn(cluster::keep_registered(Arc::clone(&store.node)));
        let (sender, left_behind) = latch::channel(None);
        let store = Self {
            left_behind,
            reach: Some(Reach {
                connect,
                join,
                others: cluster.others,
            }),
            ..store
        };
        tokio::spawn(store.clone().follow_incarnations(cluster.patience, sender));
        Ok(store)
    }

    /// Starts a store without a file, for tests. It also works with a paused tokio clock.
    ///
    /// # Errors
    /// None in practice: there is no disk that could fail.
    pub async fn in_memory() -> Result<Self, Error> {
        let identity = new_identity();
        let log = Log::None(identity.member_id);
        Self::start(in_memory(identity), log, Arc::new(NoPeers)).await
    }

    /// Starts a store on a log in memory, with the data of an earlier store on that log: for tests
    /// of restarts. All leases start with their full TTL.
    ///
    /// # Errors
    /// None in practice. Only one store may use a log at a time.
    pub async fn on(log: &MemoryLog) -> Result<Self, Error> {
        let member = in_memory(log.identity());
        Self::start(member, Log::Memory(log.clone()), Arc::new(NoPeers)).await
    }

    /// Stops the store: ends streams, refuses queued requests, writes a checkpoint and closes the
    /// file.
    ///
    /// # Errors
    /// The error that stopped the store before this call.
    pub async fn close(&self) -> Result<(), Arc<Error>> {
        self.node.closing.cancel();
        self.closed().await
    }

    /// Waits until the store has stopped, by [`Store::close`] or with an error.
    ///
    /// # Errors
    /// The error that stopped the store. After a failed write the content of the disk is unknown,
    /// so the store must be opened again.
    pub async fn closed(&self) -> Result<(), Arc<Error>> {
        let mut end = self.end.clone();
        match end.wait_for(Option::is_some).await {
            Ok(end) => end.clone().unwrap_or(Ok(())),
            // the sender is dropped without a value only when the runtime shuts down
            Err(_) => Err(Arc::new(Error::Panicked {
                reason: "its runtime has shut down".to_owned(),
            })),
        }
    }

    /// Reports whether writes are refused because the quota is exceeded, and each change of that.
    pub fn quota_exceeded(&self) -> latch::Receiver<bool> {
        self.node.quota.exceeded()
    }

    /// Replays the log and starts the store.
    async fn start(member: LocalMember, log: Log, peers: Arc<dyn Peers>) -> Result<Self, Error> {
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
        tokio::spawn(run(Arc::clone(&node), raft_loop.run(), sender));
        Ok(Self {
            node,
            end,
            left_behind: latch::channel(None).1,
            reach: None,
        })
    }
}

/// Creates the file of a new cluster, or of a new member.
async fn create(options: &Options) -> Result<DiskLog, Error> {
    let identity = new_identity();
    let (identity, log) = match &options.cluster {
        Some(cluster) if !cluster.join.is_empty() => {
            let joined = cluster::join(&options.name, cluster, identity).await;
            (joined, InitialState::default())
        }
        _ => (identity, InitialState::genesis(identity.member_id)),
    };
    let dir = options.dir.clone();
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

/// Runs the raft loop and reports how it ended. A panic is reported as an error, because it must
/// not look like an orderly stop.
async fn run(
    node: Arc<Node>,
    raft_loop: impl Future<Output = Result<(), Error>> + Send + 'static,
    end: latch::Sender<Option<End>>,
) {
    let ended = match tokio::spawn(raft_loop).await {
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

fn in_memory(identity: Identity) -> LocalMember {
    LocalMember {
        identity,
        name: "memory".to_owned(),
        address: String::new(),
        client_urls: Vec::new(),
        file: None,
        quota_bytes: DEFAULT_QUOTA_BYTES,
        max_voters: 1,
        asks_first: false,
        retention: Retention::default(),
    }
}

/// Random IDs for a new cluster with one member.
fn new_identity() -> Identity {
    let id = || random_id().unsigned_abs();
    Identity {
        format: 0,
        cluster_id: id(),
        member_id: id(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::members::PROTOCOL;
    use crate::proto::peerpb::Member;

    #[tokio::test]
    async fn a_store_whose_other_members_are_all_of_a_later_version_is_refused() {
        let log = MemoryLog::new();
        let store = Store::on(&log).await.unwrap();
        for (id, protocol) in [(7, PROTOCOL + 1), (8, PROTOCOL)] {
            let member = Member {
                id,
                name: id.to_string(),
                address: "10.0.0.1:7443".to_owned(),
                protocol,
            };
            store.node.propose(members::put(&member)).await.unwrap();
        }
        store.close().await.unwrap();
        let store = Store::on(&log).await.unwrap();
        store.node.propose(members::remove("8")).await.unwrap();
        store.close().await.unwrap();
        let refused = Store::on(&log).await.map(drop).unwrap_err();
        assert!(
            refused.to_string().contains("install their version"),
            "{refused}"
        );
    }
}
