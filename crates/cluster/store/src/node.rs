//! The data that the gRPC services and the raft loop of a member share.
//!
//! Reads are answered from the state. They are linearizable: [`Node::linearize`] waits until the
//! state contains everything that was committed before.
//!
//! Several fields use a `CancellationToken` as a flag that is set once. For example,
//! `may_vote.cancel()` *permits* voting.
//!
//! Only a member with a *copy* of the records has a [`Node`]. The other members are its *clients*.
//! Each recovery or restore begins a new *incarnation* of the cluster, which supersedes the earlier
//! one.

mod clients;
pub(crate) mod disk;
mod leadership;
mod leases;

pub(crate) use clients::{Clients, MAX_PAUSE};
pub(crate) use leadership::Leadership;
pub(crate) use leases::REPEAT_AFTER;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use prost::Message as _;
use raft::eraftpb::{ConfState, Message};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::lease_queue::LeaseQueue;
use crate::members::Members;
use crate::options::{self, Place};
use crate::peers::Peers;
use crate::proto::etcdserverpb::{LeaseGrantRequest, ResponseHeader};
use crate::proto::peerpb::{Health, Member, peer_message};
use crate::proto::storepb::command::Op;
use crate::proto::storepb::{Command, Identity};
use crate::quota::Quota;
use crate::state::{Reply, RequestError, State, check};
use crate::watch::WatcherGroup;
use leases::LeaseCalls;
use parking_lot::{Mutex, MutexGuard};

use crate::random::random_id;

/// The largest command, in bytes (etcd's `--max-request-bytes`).
const MAX_REQUEST_BYTES: usize = 3 << 19;
/// The maximum size of queued commands in bytes. Further proposals wait.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// Maximum time for the members to agree on a request, as in etcd.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// The shared data of a member.
pub(crate) struct Node {
    pub(crate) member: LocalMember,
    pub(crate) watchers: WatcherGroup,
    pub(crate) quota: Quota,
    pub(crate) peers: Arc<dyn Peers>,
    /// This member as the others know it. Its place may change.
    pub(crate) registration: watch::Sender<Member>,
    /// Cancelled when the member must stop.
    pub(crate) closing: CancellationToken,
    /// Cancelled when the member has stopped. Until then it needs the messages of the others.
    pub(crate) stopped: CancellationToken,
    /// Cancelled when the machine is being switched off, some time before the member must stop.
    pub(crate) leaving: CancellationToken,
    /// Cancelled when the member may vote and lead.
    pub(crate) may_vote: CancellationToken,
    /// The address of a member of a later incarnation, which this member must not compete with.
    pub(crate) superseded_by: watch::Sender<Option<String>>,
    /// Whether this member's own cluster has a leader, and refuses its certificate.
    pub(crate) is_removed: watch::Sender<bool>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) members: watch::Sender<Arc<Members>>,
    /// The roles of the members.
    pub(crate) roles: watch::Sender<ConfState>,
    /// What the leader has last told about the members.
    pub(crate) health: watch::Sender<Health>,
    /// The names of the copies that have missed several heartbeats. Empty unless this member leads.
    pub(crate) silent_members: watch::Sender<Vec<String>>,
    pub(crate) clients: Clients,
    /// Notified when the leader asks this member to become a client.
    pub(crate) dismissed: Notify,
    /// When the write in progress began.
    pub(crate) writing_since: watch::Sender<Option<Instant>>,
    state: RwLock<State>,
    lease_queue: Mutex<LeaseQueue>,
    lease_calls: LeaseCalls,
    applied: AtomicU64,
    requests: mpsc::UnboundedSender<Request>,
    waiting_bytes: Arc<Semaphore>,
}

/// The identity and the options of this member.
#[derive(Debug, Clone)]
pub(crate) struct LocalMember {
    pub(crate) identity: Identity,
    pub(crate) name: String,
    /// Where the member is at the start. The address is empty if there are no others.
    pub(crate) place: Place,
    pub(crate) client_urls: Vec<String>,
    /// The database file, if there is one.
    pub(crate) file: Option<PathBuf>,
    /// See [`Options::quota_bytes`](crate::Options::quota_bytes).
    pub(crate) quota_bytes: usize,
    /// See [`Store::quota_exceeded`](crate::Store::quota_exceeded). It outlasts the copy.
    pub(crate) quota_exceeded: watch::Sender<bool>,
    /// The maximum number of voters in the cluster.
    pub(crate) max_voters: usize,
    /// Whether others must be asked for a later incarnation before this member votes.
    pub(crate) asks_first: bool,
    pub(crate) retention: Retention,
}

/// How much of the past is kept. Only the simulation changes it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention {
    /// The number of revisions for resumed watches and reads of earlier revisions (etcd's
    /// `--auto-compaction-mode=revision`). Fewer are kept if they take more than
    /// [`Quota::history_bytes`](crate::quota::Quota::history_bytes).
    pub(crate) revisions: i64,
    /// The number of applied log entries. Members that lag behind by more need a snapshot.
    pub(crate) log_entries: u64,
    /// The number of log entries between two checkpoints. A start replays at most this many and one
    /// batch.
    pub(crate) checkpoint_entries: u64,
    /// After one to two of these periods, all but the latest few revisions and log entries expire.
    pub(crate) period: Duration,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            revisions: 10_000,
            log_entries: 10_000,
            checkpoint_entries: 1_000,
            period: Duration::from_secs(300),
        }
    }
}

/// Work for the raft loop.
pub(crate) enum Request {
    Propose(QueuedProposal),
    Read(Read),
    /// A message of another member.
    Receive {
        from: u64,
        message: peer_message::Kind,
    },
    /// A snapshot of another member.
    ReceiveSnapshot(Box<ReceivedSnapshot>),
    /// Give the only vote to another member.
    HandOverVote(u64),
    /// Write to the disk, and answer when that is done.
    TestDisk(oneshot::Sender<()>),
    /// A snapshot was sent to another member.
    SnapshotSent {
        to: u64,
        has_arrived: bool,
    },
}

/// A read that waits until most voters have confirmed the leader.
pub(crate) struct Read {
    pub(crate) kind: ReadKind,
    pub(crate) done: oneshot::Sender<()>,
}

/// What a read depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadKind {
    /// The state, with everything that was committed before. Entries are applied only when they are
    /// on this member's disk.
    State,
    /// Only the leadership, which needs no disk.
    Leadership,
    /// The leadership, which the next heartbeat confirms: the read causes no messages of its own.
    NextHeartbeat,
}

/// A snapshot of another member.
pub(crate) struct ReceivedSnapshot {
    /// The message of raft that announces it.
    pub(crate) message: Message,
    pub(crate) state: State,
}

/// An encoded command and the channel for its response.
pub(crate) struct QueuedProposal {
    pub(crate) command: Vec<u8>,
    pub(crate) response_sender: ResponseSender,
}

/// Sends the response to a command.
pub(crate) struct ResponseSender {
    reply: oneshot::Sender<Result<Reply, ProposeError>>,
    /// The share of [`MAX_WAITING_BYTES`].
    permit: Option<OwnedSemaphorePermit>,
}

impl ResponseSender {
    /// Whether the caller has gone.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.reply.is_closed()
    }

    /// Sends the response, unless the caller has gone.
    pub(crate) fn send(self, outcome: Result<Reply, ProposeError>) {
        drop(self.permit);
        _ = self.reply.send(outcome);
    }
}

/// Why a proposal failed. After all errors but the first, the command may or may not be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProposeError {
    #[error(transparent)]
    Refused(#[from] RequestError),
    #[error("etcdserver: server stopped")]
    Stopped,
    #[error("etcdserver: request timed out")]
    TimedOut,
    #[error("etcdserver: request timed out, possibly due to previous leader failure")]
    LeaderChanged,
}

impl LocalMember {
    /// This member as the others know it.
    pub(crate) fn registration(&self) -> Member {
        options::member(self.identity.member_id, &self.name, self.place.clone())
    }
}

impl Node {
    /// Creates a member, and the queue from which the raft loop takes its work.
    pub(crate) fn new(
        member: LocalMember,
        state: State,
        peers: Arc<dyn Peers>,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<Request>) {
        let (requests, queue) = mpsc::unbounded_channel();
        let mut lease_queue = LeaseQueue::default();
        lease_queue.reset(state.leases(), Instant::now());
        let quota = Quota::new(member.quota_bytes, member.quota_exceeded.clone());
        let may_vote = CancellationToken::new();
        if !member.asks_first {
            may_vote.cancel();
        }
        let node = Self {
            registration: watch::Sender::new(member.registration()),
            member,
            watchers: WatcherGroup::default(),
            quota,
            peers,
            closing: CancellationToken::new(),
            stopped: CancellationToken::new(),
            leaving: CancellationToken::new(),
            may_vote,
            superseded_by: watch::Sender::default(),
            is_removed: watch::Sender::default(),
            leadership: watch::Sender::new(Leadership::unknown()),
            members: watch::Sender::new(Arc::new(crate::members::read(&state))),
            roles: watch::Sender::default(),
            health: watch::Sender::default(),
            silent_members: watch::Sender::default(),
            clients: Clients::default(),
            dismissed: Notify::new(),
            writing_since: watch::Sender::default(),
            state: RwLock::new(state),
            lease_queue: Mutex::new(lease_queue),
            lease_calls: LeaseCalls::default(),
            applied: AtomicU64::new(0),
            requests,
            waiting_bytes: Arc::new(Semaphore::new(MAX_WAITING_BYTES)),
        };
        (Arc::new(node), queue)
    }

    /// Commits and applies a command, and returns its response.
    pub(crate) async fn propose(&self, op: Op) -> Result<Reply, ProposeError> {
        let command = self.encode(op)?;
        let bytes = u32::try_from(command.len()).unwrap_or(u32::MAX);
        let waiting_bytes = Arc::clone(&self.waiting_bytes);
        let permit = waiting_bytes.acquire_many_owned(bytes).await.ok();
        let (reply, outcome) = oneshot::channel();
        self.request(Request::Propose(QueuedProposal {
            command,
            response_sender: ResponseSender { reply, permit },
        }))?;
        self.agreed(outcome).await?
    }

    /// Waits until the state has everything that was committed before this call.
    pub(crate) async fn linearize(&self) -> Result<(), ProposeError> {
        self.confirm(ReadKind::State).await
    }

    /// The state with all acknowledged writes; without a leader, with those that this member has.
    pub(crate) async fn latest_state(&self) -> State {
        _ = self.linearize().await;
        self.state().clone()
    }

    /// Waits until most voters have confirmed the leader. The only voter needs no confirmation.
    async fn confirm(&self, kind: ReadKind) -> Result<(), ProposeError> {
        if self.leadership.borrow().decides_alone {
            return Ok(());
        }
        let (done, confirmation) = oneshot::channel();
        self.request(Request::Read(Read { kind, done }))?;
        self.agreed(confirmation).await
    }

    /// Hands work to the raft loop.
    pub(crate) fn request(&self, request: Request) -> Result<(), ProposeError> {
        self.requests
            .send(request)
            .map_err(|_| ProposeError::Stopped)
    }

    /// Waits for an answer of the raft loop. Other members may be unreachable, so the time for them
    /// is limited.
    async fn agreed<T>(&self, answer: oneshot::Receiver<T>) -> Result<T, ProposeError> {
        let decides_alone = self.leadership.borrow().decides_alone;
        if decides_alone {
            return answer.await.map_err(|_| ProposeError::Stopped);
        }
        match timeout(REQUEST_TIMEOUT, answer).await {
            Ok(answer) => answer.map_err(|_| ProposeError::Stopped),
            Err(_) => Err(ProposeError::TimedOut),
        }
    }

    /// Validates a command and encodes it as a log entry.
    fn encode(&self, op: Op) -> Result<Vec<u8>, RequestError> {
        check(&op)?;
        let command = Command { op: Some(op) };
        let bytes = command.encoded_len();
        if bytes > MAX_REQUEST_BYTES {
            return Err(RequestError::RequestTooLarge);
        }
        if let Some(op) = &command.op {
            self.quota.admit(op, bytes, &self.state())?;
        }
        // an entry in the log must be readable at every later start
        let entry = command.encode_to_vec();
        match Command::decode(entry.as_slice()) {
            Ok(decoded) if decoded == command => Ok(entry),
            _ => Err(RequestError::Unencodable),
        }
    }

    /// Grants a lease. If the request has no ID, a free one is chosen.
    pub(crate) async fn grant(&self, request: LeaseGrantRequest) -> Result<Reply, ProposeError> {
        if request.id != 0 {
            return self.propose(Op::Grant(request)).await;
        }
        loop {
            let op = Op::Grant(LeaseGrantRequest {
                id: random_id(),
                ..request
            });
            match self.propose(op).await {
                Err(ProposeError::Refused(RequestError::LeaseExists)) => {}
                outcome => return outcome,
            }
        }
    }

    /// Locks the state for reading.
    pub(crate) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state for writing. Notify the watchers before releasing the lock, so that a new
    /// watch finds each write either in the history or through a notification.
    pub(crate) fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The deadlines of the leases, which only the leader enforces.
    pub(crate) fn lease_queue(&self) -> MutexGuard<'_, LeaseQueue> {
        self.lease_queue.lock()
    }

    /// Records the index of the last entry applied.
    pub(crate) fn set_applied(&self, applied: u64) {
        self.applied.store(applied, Ordering::Relaxed);
    }

    /// The index of the last entry applied.
    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Relaxed)
    }

    /// The header of a response at `revision`.
    pub(crate) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let Identity {
            cluster_id,
            member_id,
            ..
        } = self.member.identity;
        Some(ResponseHeader {
            cluster_id,
            member_id,
            revision,
            raft_term: self.leadership.borrow().term,
        })
    }

    /// The header of a response at the latest revision.
    pub(crate) fn header_now(&self) -> Option<ResponseHeader> {
        self.header(self.state().revision())
    }
}
