//! A member of a simulated cluster: its disk, and its process while it runs.

use std::sync::Arc;
use std::time::Duration;

use testkit::Rng;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::disk::SimulatedDisk;
use super::network::{Network, SimulatedPeers};
use crate::log::Log;
use crate::node::{LocalMember, Node, Retention};
use crate::proto::storepb::Identity;
use crate::raft_loop::RaftLoop;
use crate::raft_node::InitialState;
use crate::replica::keep_registered;
use crate::{DEFAULT_QUOTA_BYTES, Error, MemoryLog, Place};

/// A member with its disk.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) options: LocalMember,
    pub(super) disk: SimulatedDisk,
}

/// A running member. Clones refer to the same process.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) name: String,
    pub(super) node: Arc<Node>,
    pub(super) id: u64,
    pub(super) disk: SimulatedDisk,
    peers: Arc<SimulatedPeers>,
    is_frozen: Arc<watch::Sender<bool>>,
    crashed: CancellationToken,
}

impl Member {
    pub(super) fn new(
        name: &str,
        identity: Identity,
        log: InitialState,
        max_voters: usize,
        rng: Rng,
    ) -> Self {
        Self {
            options: LocalMember {
                identity,
                name: name.to_owned(),
                place: Place {
                    address: name.to_owned(),
                    ..Place::default()
                },
                client_urls: Vec::new(),
                file: None,
                quota_bytes: DEFAULT_QUOTA_BYTES,
                quota_exceeded: watch::Sender::default(),
                max_voters,
                asks_first: false,
                retention: Retention {
                    revisions: 300,
                    log_entries: 50,
                    checkpoint_entries: 20,
                    period: Duration::from_secs(10),
                },
            },
            disk: SimulatedDisk::new(MemoryLog::create(identity, log), rng),
        }
    }

    /// Starts the process. The task ends with the error that stops the member.
    pub(super) async fn start(
        &self,
        network: &Network,
    ) -> Result<(Process, JoinHandle<Result<(), Error>>), Error> {
        let log = Log::Simulated(self.disk.clone());
        let (recovered, state) = log.recover().await?;
        let registration = self.options.registration();
        let peers = Arc::new(SimulatedPeers::new(network.clone(), registration));
        let (node, queue) = Node::new(self.options.clone(), state, peers.clone());
        let raft_loop = RaftLoop::start(Arc::clone(&node), log, recovered, queue).await?;
        let process = Process {
            name: self.options.name.clone(),
            id: self.options.identity.member_id,
            node: Arc::clone(&node),
            disk: self.disk.clone(),
            peers,
            is_frozen: Arc::default(),
            crashed: CancellationToken::new(),
        };
        network.connect(process.id, Arc::clone(&node));
        os::task::spawn(keep_registered(Arc::clone(&node)));
        let running = process.clone();
        let task = os::task::spawn(async move {
            let ended = running.run(Box::pin(raft_loop.run())).await;
            running.node.closing.cancel();
            running.node.stopped.cancel();
            ended.unwrap_or(Ok(()))
        });
        Ok((process, task))
    }
}

impl Process {
    /// Runs a part of the process: it pauses while the process is frozen. Returns `None` if the
    /// process crashes first.
    pub(super) async fn run<T>(&self, part: impl Future<Output = T>) -> Option<T> {
        let mut is_frozen = self.is_frozen.subscribe();
        let mut part = std::pin::pin!(part);
        loop {
            tokio::select! {
                biased;
                () = self.crashed.cancelled() => return None,
                // cannot fail: `self` has the sender
                _ = is_frozen.wait_for(|is_frozen| *is_frozen) => {}
                result = &mut part => return Some(result),
            }
            tokio::select! {
                biased;
                () = self.crashed.cancelled() => return None,
                _ = is_frozen.wait_for(|is_frozen| !*is_frozen) => {}
            }
        }
    }

    /// Pauses the process, as a busy host or a suspended virtual machine does.
    pub(super) fn set_frozen(&self, is_frozen: bool) {
        self.is_frozen.send_replace(is_frozen);
    }

    /// Ends the process at once. Writes in progress may be lost.
    pub(super) fn crash(&self) {
        self.peers.crash();
        self.crashed.cancel();
        self.node.closing.cancel();
    }

    /// Whether the process neither has crashed nor stops.
    pub(super) fn is_running(&self) -> bool {
        !self.node.closing.is_cancelled()
    }
}
