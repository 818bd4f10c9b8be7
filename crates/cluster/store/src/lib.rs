//! An embedded etcd-compatible key-value store: etcd's v3 API over gRPC, replicated with raft.
//!
//! [`Store::open`] keeps the data in a directory, [`Store::in_memory`] does not. Both run the same
//! code: raft commits a command, the log makes it durable, and then it is applied and acknowledged.
//! With [`Options::cluster`], several stores form a cluster: each is a member, and serves all
//! requests. A few members have a copy of the records. The others are their clients, and pass the
//! requests on.
//!
//! Keys that begin with [`HIDDEN_PREFIX`] are reserved. Only [`Store::service`] gives access to
//! them.
//!
//! | module | purpose |
//! |---|---|
//! | `state` | the replicated state machine: revisions of keys, transactions, leases; pure |
//! | `raft_node` | raft as a function from inputs to outputs; pure |
//! | `roles` | which members vote; pure |
//! | `copies` | which members have a copy; pure |
//! | `links` | which voter should lead when a link is broken; pure |
//! | `disk` | tests a member's disk on request |
//! | `log` | the database file with the raft log and the state |
//! | `raft_loop` | the loop that moves requests through raft and the log to the state |
//! | `members` | the list of the members with a copy, which is part of the state |
//! | `peers` | the connections to the other members |
//! | `replica` | a member while it has a copy |
//! | `client` | a member while it has none |
//! | `attendance` | what a copy does for its clients |
//! | `parts` | changes a member from one to the other |
//! | `options`, `random` | how a member reaches the others; random IDs |
//! | `cluster` | joining and leaving a cluster |
//! | `status` | what a member knows of the cluster |
//! | `recovery` | backups, and new clusters from what is left |
//! | `spare` | copies of the file of a store without other members |
//! | `incarnation` | which cluster continues after a recovery |
//! | `quota` | refuses writes when the data takes too much memory |
//! | `lease_queue` | when leases expire |
//! | `node` | the member as the gRPC services use it: reads, proposals, keep-alives |
//! | `watch` | finds the watchers of a key that was written |
//! | `grpc` | etcd's services |
//! | `serve` | listeners, and connections within the process |

mod attendance;
mod client;
mod cluster;
mod copies;
mod disk;
mod error;
mod grpc;
mod incarnation;
mod lease_queue;
mod links;
mod log;
mod members;
mod node;
mod options;
mod parts;
mod peers;
mod proto;
mod quota;
mod raft_loop;
mod raft_node;
mod random;
mod recovery;
mod replica;
mod roles;
mod serve;
#[cfg(test)]
mod simulation;
pub mod spare;
mod state;
mod status;
mod watch;

pub use copies::wanted_copies;
pub use disk::DiskTest;
pub use error::Error;
pub use incarnation::{DESCRIBE_PATH, NewCluster, superseded_by};
pub use log::MemoryLog;
pub use options::{ClusterOptions, KnownMembers, Place};
pub use peers::{Connect, Connection};
pub use random::sample;
pub use recovery::{
    beside, check_backup, copy_records, last_set_aside, recover, restore, set_aside,
};
pub use serve::Service;
pub use status::{ClusterStatus, MemberStatus, Role};

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch as latch;

use cluster::Joined;
use log::{DiskLog, Log, run_blocking};
use node::{LocalMember, Retention};
use parts::{Parts, Shared};
use peers::NoPeers;
use proto::storepb::Identity;
use raft_node::InitialState;
use replica::Replica;

use crate::random::random_id;

/// The default of [`Options::quota_bytes`]: 1 GiB.
pub const DEFAULT_QUOTA_BYTES: usize = 1 << 30;

/// The beginning of the keys that etcd's API neither shows nor changes.
pub const HIDDEN_PREFIX: &str = "\0";

/// The beginning of the hidden keys that [`restore`] leaves out. They describe the present, such as
/// the leader of a database, so that outdated values are worse than none.
pub const VOLATILE_PREFIX: &str = "\0volatile/";

/// A running store. Clones refer to the same store. It runs until [`Store::close`] is called or its
/// disk fails, even if all handles are dropped.
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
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
    #[boxed::future]
    pub async fn open(options: Options) -> Result<Self, Error> {
        let dir = options.dir.clone();
        let existing = run_blocking(move || DiskLog::open(&dir)).await?;
        let disk = match (existing, &options.cluster) {
            (Some(disk), _) => disk,
            (None, None) => create_first(&options).await?,
            (None, Some(cluster)) => {
                let joined = match client::saved_view(&options.dir).await {
                    Some(view) => Some(Joined::Client(view)),
                    None if cluster.join.is_empty() => None,
                    None => Some(cluster::join(&options.name, cluster).await),
                };
                match joined {
                    Some(Joined::Client(view)) => {
                        return Ok(Self::as_client(&options, cluster, view));
                    }
                    Some(Joined::Copy(identity)) => {
                        replica::create(&options.dir, identity, InitialState::default()).await?
                    }
                    None => create_first(&options).await?,
                }
            }
        };
        let replica =
            Replica::open(&options, options.place(), disk, latch::Sender::default()).await?;
        Ok(Self::with_copy(Some(options), replica))
    }

    /// Starts a store without a file, for tests. It also works with a paused tokio clock.
    ///
    /// # Errors
    /// None in practice: there is no disk that could fail.
    #[boxed::future]
    pub async fn in_memory() -> Result<Self, Error> {
        let identity = new_identity();
        let log = Log::None(identity.member_id);
        let replica = Replica::start(in_memory(identity), log, Arc::new(NoPeers)).await?;
        Ok(Self::with_copy(None, replica))
    }

    /// Starts a store on a log in memory, with the data of an earlier store on that log: for tests
    /// of restarts. All leases start with their full TTL.
    ///
    /// # Errors
    /// None in practice. Only one store may use a log at a time.
    #[boxed::future]
    pub async fn on(log: &MemoryLog) -> Result<Self, Error> {
        let member = in_memory(log.identity());
        let replica = Replica::start(member, Log::Memory(log.clone()), Arc::new(NoPeers)).await?;
        Ok(Self::with_copy(None, replica))
    }

    /// Stops the store: ends streams, refuses queued requests, writes a checkpoint and closes the
    /// file.
    ///
    /// # Errors
    /// The error that stopped the store before this call.
    #[boxed::future]
    pub async fn close(&self) -> Result<(), Arc<Error>> {
        self.shared.closing.cancel();
        self.closed().await
    }

    /// Waits until the store has stopped, by [`Store::close`] or with an error.
    ///
    /// # Errors
    /// The error that stopped the store. After a failed write the content of the disk is unknown,
    /// so the store must be opened again.
    pub async fn closed(&self) -> Result<(), Arc<Error>> {
        ended(self.shared.end.subscribe()).await
    }

    /// Reports whether writes are refused because the quota is exceeded, and each change of that.
    pub fn quota_exceeded(&self) -> latch::Receiver<bool> {
        self.shared.quota_exceeded.subscribe()
    }

    /// Whether this member has a copy of the records.
    pub fn has_copy(&self) -> bool {
        self.replica().is_some()
    }

    /// Waits until this member has a copy of the records, and serves requests from it.
    pub async fn wait_for_copy(&self) {
        let mut parts = self.shared.parts.subscribe();
        // fails only if the sender is dropped, which `self` owns
        _ = parts
            .wait_for(|parts| matches!(parts, Parts::Copy(_)))
            .await;
    }

    /// Waits until [`backup`](Self::backup) can read the records: from this member's copy or, on a
    /// client, from another one.
    pub async fn wait_for_records(&self) {
        tokio::select! {
            () = self.wait_for_copy() => {}
            _ = self.leader_after(None) => {}
        }
    }

    fn parts(&self) -> Parts {
        self.shared.parts.borrow().clone()
    }

    fn replica(&self) -> Option<Replica> {
        self.shared.parts.borrow().replica().cloned()
    }

    #[cfg(test)]
    fn node(&self) -> Arc<node::Node> {
        self.replica().expect("the member has a copy").node
    }
}

impl Options {
    fn place(&self) -> Place {
        let cluster = self.cluster.as_ref();
        cluster.map(|it| it.place.clone()).unwrap_or_default()
    }
}

/// Creates the file of a new cluster.
async fn create_first(options: &Options) -> Result<DiskLog, Error> {
    let identity = new_identity();
    let log = InitialState::genesis(identity.member_id);
    replica::create(&options.dir, identity, log).await
}

/// Waits until the end is known.
async fn ended(mut end: latch::Receiver<Option<End>>) -> End {
    match end.wait_for(Option::is_some).await {
        Ok(end) => end.clone().unwrap_or(Ok(())),
        // the sender is dropped without a value only when the runtime shuts down
        Err(_) => Err(Arc::new(Error::Panicked {
            reason: "its runtime has shut down".to_owned(),
        })),
    }
}

fn in_memory(identity: Identity) -> LocalMember {
    LocalMember {
        identity,
        name: "memory".to_owned(),
        place: Place::default(),
        client_urls: Vec::new(),
        file: None,
        quota_bytes: DEFAULT_QUOTA_BYTES,
        quota_exceeded: latch::Sender::default(),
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
                ..Member::default()
            };
            store.node().propose(members::put(&member)).await.unwrap();
        }
        store.close().await.unwrap();
        let store = Store::on(&log).await.unwrap();
        store.node().propose(members::remove("8")).await.unwrap();
        store.close().await.unwrap();
        let refused = Store::on(&log).await.map(drop).unwrap_err();
        assert!(
            refused.to_string().contains("install their version"),
            "{refused}"
        );
    }
}
