//! Changes a member from a client to a copy and back, while it serves requests.
//!
//! A member has up to two *parts*: a copy of the records, and a client that passes requests on to
//! another member. Both run while the copy arrives or leaves, and the client answers during that
//! time. A copy always begins as a new member of raft, with a new ID: a vote must never come from a
//! member that has forgotten its log.
//!
//! The leader *invites* a client when it needs another copy. With too many copies, it *dismisses* a
//! *standby*, a copy without a vote.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::attendance::look_after_members;
use crate::client::{self, Client, Profile};
use crate::incarnation::{self, SUPERSEDED_FILE};
use crate::log::{DiskLog, run_blocking, write_test_file};
use crate::options::{self, Place};
use crate::peers::register;
use crate::proto::peerpb::{Registration, View};
use crate::proto::storepb::Identity;
use crate::raft_node::InitialState;
use crate::replica::{self, Replica};
use crate::state::State;
use crate::{ClusterOptions, End, Error, NewCluster, Options, Store, new_identity};

/// Maximum time for a dismissed standby to attach as a client. Otherwise it keeps its copy.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a failed request is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// For how long a client declines a copy after its disk has refused a write.
const DISK_RETRY_DELAY: Duration = Duration::from_secs(20);

/// What runs in a member.
#[derive(Clone)]
pub(crate) enum Parts {
    Copy(Replica),
    Client(Arc<Client>),
    /// The copy arrives or leaves.
    Both(Replica, Arc<Client>),
}

/// The part that answers requests.
pub(crate) enum Server {
    Copy(Replica),
    Client(Arc<Client>),
}

impl Parts {
    pub(crate) fn server(&self) -> Server {
        match self {
            Parts::Copy(replica) => Server::Copy(replica.clone()),
            Parts::Client(client) | Parts::Both(_, client) => Server::Client(Arc::clone(client)),
        }
    }

    pub(crate) fn replica(&self) -> Option<&Replica> {
        match self {
            Parts::Copy(replica) | Parts::Both(replica, _) => Some(replica),
            Parts::Client(_) => None,
        }
    }
}

/// What outlasts the parts of a member.
pub(crate) struct Shared {
    pub(crate) parts: watch::Sender<Parts>,
    /// Cancelled when the parts change.
    replaced: Mutex<CancellationToken>,
    pub(crate) place: watch::Sender<Place>,
    /// Cancelled when the store must stop.
    pub(crate) closing: CancellationToken,
    /// Cancelled when the machine is being switched off.
    pub(crate) leaving: CancellationToken,
    /// Whether the records are about to be replaced: this member keeps its copy, and gives none to others.
    pub(crate) is_replacing: AtomicBool,
    pub(crate) end: watch::Sender<Option<End>>,
    pub(crate) left_behind: watch::Sender<Option<NewCluster>>,
    pub(crate) quota_exceeded: watch::Sender<bool>,
    pub(crate) silent_members: watch::Sender<Vec<String>>,
}

impl Store {
    /// `options` are `None` for a store in memory.
    pub(crate) fn with_copy(options: Option<Options>, replica: Replica) -> Self {
        let place = watch::Sender::new(replica.node.member.place.clone());
        Self::run(
            options,
            Parts::Copy(replica),
            place,
            CancellationToken::new(),
        )
    }

    pub(crate) fn as_client(options: &Options, cluster: &ClusterOptions, view: View) -> Self {
        let (place, leaving) = (
            watch::Sender::new(options.place()),
            CancellationToken::new(),
        );
        let profile = Profile::new(&options.name, place.subscribe(), leaving.clone());
        let client = Client::start(profile, cluster.clone(), options.dir.clone(), view);
        Self::run(Some(options.clone()), Parts::Client(client), place, leaving)
    }

    fn run(
        options: Option<Options>,
        parts: Parts,
        place: watch::Sender<Place>,
        leaving: CancellationToken,
    ) -> Self {
        let quota_exceeded = parts
            .replica()
            .map(|it| it.node.member.quota_exceeded.clone());
        let shared = Arc::new(Shared {
            parts: watch::Sender::new(parts),
            replaced: Mutex::default(),
            place,
            closing: CancellationToken::new(),
            leaving,
            is_replacing: AtomicBool::new(false),
            end: watch::Sender::default(),
            left_behind: watch::Sender::default(),
            quota_exceeded: quota_exceeded.unwrap_or_default(),
            silent_members: watch::Sender::default(),
        });
        os::task::spawn(Arc::clone(&shared).run(options));
        Store { shared }
    }
}

impl Shared {
    /// The parts, and a token that is cancelled when they change.
    pub(crate) fn current_parts(&self) -> (Parts, CancellationToken) {
        let replaced = self.replaced.lock();
        (self.parts.borrow().clone(), replaced.clone())
    }

    /// Tells the copy, if there is one, where the machine is and whether it leaves.
    pub(crate) fn update_copy(&self) {
        let Some(Replica { node, .. }) = self.parts.borrow().replica().cloned() else {
            return;
        };
        if self.leaving.is_cancelled() {
            node.leaving.cancel();
        }
        let place = self.place.borrow().clone();
        let member = options::member(node.member.identity.member_id, &node.member.name, place);
        if *node.registration.borrow() != member {
            node.peers.set_registration(&member);
            node.registration.send_replace(member);
        }
    }

    fn set_parts(&self, parts: Parts) {
        let mut replaced = self.replaced.lock();
        self.parts.send_replace(parts);
        std::mem::take(&mut *replaced).cancel();
        self.update_copy();
    }

    async fn run(self: Arc<Self>, options: Option<Options>) {
        let cluster = options.as_ref().and_then(|it| it.cluster.as_ref());
        let Err(Stopped(mut end)) = match options.as_ref().zip(cluster) {
            Some((options, cluster)) => {
                let shared = &*self;
                Transitions {
                    shared,
                    options,
                    cluster,
                }
                .follow()
                .await
            }
            None => self.wait(std::future::pending()).await,
        };
        self.closing.cancel();
        let parts = self.parts.borrow().clone();
        if let Server::Client(client) = parts.server() {
            client.closing.cancel();
        }
        if let Some(replica) = parts.replica() {
            end = end.and(replica.close().await);
        }
        self.silent_members.send_replace(Vec::new());
        self.end.send_replace(Some(end));
    }

    /// Waits for `event`, unless the store stops first. If this member has a copy, runs
    /// `look_after_members` meanwhile.
    async fn wait<T>(&self, event: impl Future<Output = T>) -> Result<T, Stopped> {
        let replica = self.parts.borrow().replica().cloned();
        let copy_ended = async {
            let Some(replica) = &replica else {
                return std::future::pending().await;
            };
            tokio::select! {
                biased;
                end = replica.closed() => end,
                never = self.lead(replica) => match never {},
            }
        };
        tokio::select! {
            biased;
            () = self.closing.cancelled() => Err(Stopped(Ok(()))),
            end = copy_ended => Err(Stopped(end)),
            outcome = event => Ok(outcome),
        }
    }

    async fn lead(&self, replica: &Replica) -> Infallible {
        match &replica.reach {
            Some(cluster) => {
                look_after_members(
                    &replica.node,
                    cluster,
                    &self.is_replacing,
                    &self.silent_members,
                )
                .await
            }
            None => std::future::pending().await,
        }
    }
}

/// The store was closed, or has failed.
struct Stopped(End);

/// Why a member deletes its copy.
enum EndOfCopy {
    /// The leader has enough others.
    Dismissed,
    /// The cluster works, and has removed the machine.
    Removed,
}

/// For how long a working cluster must refuse a member before that deletes its copy. The other members
/// may learn of a new certificate a moment late.
const REMOVAL_CONFIRMATION: Duration = Duration::from_secs(20);

/// Takes a member of a cluster from client to copy and back, until the store stops.
struct Transitions<'a> {
    shared: &'a Shared,
    options: &'a Options,
    cluster: &'a ClusterOptions,
}

impl Transitions<'_> {
    async fn follow(&self) -> Result<Infallible, Stopped> {
        loop {
            let server = self.shared.parts.borrow().server();
            match server {
                Server::Copy(replica) => {
                    let end = async {
                        tokio::select! {
                            () = replica.node.dismissed.notified() => EndOfCopy::Dismissed,
                            () = removed(&replica) => EndOfCopy::Removed,
                        }
                    };
                    let end = self.wait_with_copy(&replica, end).await?;
                    if self.shared.is_replacing.load(Ordering::Relaxed) {
                        continue;
                    }
                    match end {
                        EndOfCopy::Dismissed => self.give_up_copy(replica).await?,
                        EndOfCopy::Removed => {
                            tracing::warn!(
                                "this machine was removed from the cluster: deleting its copy of the store"
                            );
                            let client = self.start_client(&replica);
                            self.continue_as_client(replica, client).await;
                        }
                    }
                }
                Server::Client(client) => {
                    client.accept_copy();
                    let (name, address) = self.shared.wait(client.invitation()).await?;
                    self.take_copy(client, (&name, &address)).await?;
                }
            }
        }
    }

    /// Waits for `event` while this member has a copy. If the cluster turns out to continue without
    /// that copy, reports it in `left_behind`, and waits only for the store to stop.
    async fn wait_with_copy<T>(
        &self,
        replica: &Replica,
        event: impl Future<Output = T>,
    ) -> Result<T, Stopped> {
        let event_or_end = async {
            tokio::select! {
                biased;
                cluster = incarnation::found(replica.left_behind.clone()) => {
                    self.shared.left_behind.send_replace(Some(cluster));
                    std::future::pending().await
                }
                outcome = event => outcome,
            }
        };
        self.shared.wait(event_or_end).await
    }

    /// Registers with the inviting member, whose name and address are in `host`, and receives a copy.
    async fn take_copy(&self, client: Arc<Client>, host: (&str, &str)) -> Result<(), Stopped> {
        let (shared, options) = (self.shared, self.options);
        // test the disk first, because the cluster counts on the copy once it is registered
        if let Err(error) = shared.wait(write_test_file(&options.dir)).await? {
            return self.decline(&error).await;
        }
        let (new, place) = (new_identity(), shared.place.borrow().clone());
        let registration = Registration {
            member: Some(options::member(new.member_id, &options.name, place.clone())),
            may_be_client: false,
        };
        let registered = register(registration, host, &self.cluster.connect);
        let cluster_id = match shared.wait(registered).await? {
            Ok(cluster) => cluster.cluster_id,
            Err(status) => {
                tracing::warn!(
                    error = status.message(),
                    "taking a copy of the store failed"
                );
                return shared.wait(sleep(RETRY_DELAY)).await;
            }
        };
        let identity = Identity { cluster_id, ..new };
        let disk = match replica::create(&options.dir, identity, InitialState::default()).await {
            Ok(disk) => disk,
            Err(error) => return self.decline(&error).await,
        };
        let opened = Replica::open(options, place, disk, shared.quota_exceeded.clone()).await;
        let replica = opened.map_err(|error| Stopped(Err(Arc::new(error))))?;
        shared.set_parts(Parts::Both(replica.clone(), Arc::clone(&client)));
        // the copy has caught up when a linearizable read succeeds
        let is_complete = async {
            while replica.node.linearize().await.is_err() {
                // a copy that has stopped fails at once, and `wait_with_copy` must notice its end
                tokio::task::yield_now().await;
            }
        };
        self.wait_with_copy(&replica, is_complete).await?;
        tracing::info!("this machine has a copy of the store now");
        self.end_client(replica, &client).await;
        Ok(())
    }

    /// Logs why this member cannot take a copy, and pauses so that the leader can choose another
    /// client.
    async fn decline(&self, error: &Error) -> Result<(), Stopped> {
        tracing::error!(
            error = error as &dyn std::error::Error,
            "cannot take a copy of the store"
        );
        self.shared.wait(sleep(DISK_RETRY_DELAY)).await
    }

    fn start_client(&self, replica: &Replica) -> Arc<Client> {
        let (shared, options) = (self.shared, self.options);
        let profile = Profile::new(
            &options.name,
            shared.place.subscribe(),
            shared.leaving.clone(),
        );
        Client::start(
            profile,
            self.cluster.clone(),
            options.dir.clone(),
            replica.node.view(),
        )
    }

    /// Turns a dismissed standby into a client: attaches as a client, leaves raft, and deletes the
    /// copy. Keeps the copy if the client finds no leader in time, or the member has got a vote.
    async fn give_up_copy(&self, replica: Replica) -> Result<(), Stopped> {
        let (shared, client) = (self.shared, self.start_client(&replica));
        let attached = shared
            .wait(timeout(ATTACH_TIMEOUT, client.leader_after(None)))
            .await;
        if !matches!(attached, Ok(Ok(_))) {
            self.end_client(replica, &client).await;
            // only `Stopped` is an error; after a timeout, the member continues as a standby
            return attached.map(drop);
        }
        shared.set_parts(Parts::Both(replica.clone(), Arc::clone(&client)));
        let member = replica.node.registration.borrow().clone();
        while let Err(status) = shared.wait(client.leave(member.clone())).await? {
            if status.code() == Code::FailedPrecondition {
                // it has got a vote meanwhile
                self.end_client(replica, &client).await;
                return Ok(());
            }
            shared.wait(sleep(RETRY_DELAY)).await?;
        }
        self.continue_as_client(replica, client).await;
        tracing::info!(
            "enough other machines have a copy of the store: this one is their client now"
        );
        Ok(())
    }

    /// Deletes a copy on which nothing depends any more.
    async fn continue_as_client(&self, replica: Replica, client: Arc<Client>) {
        _ = replica.close().await;
        self.shared.set_parts(Parts::Client(client));
        // free the records now, because idle services still hold a reference to the node
        *replica.node.state_mut() = State::default();
        // clear the flag, and notify the receivers only if it was set
        self.shared.quota_exceeded.send_if_modified(std::mem::take);
        let dir = self.options.dir.clone();
        run_blocking(move || delete_copy(&dir)).await;
    }

    /// Continues with the copy alone.
    async fn end_client(&self, replica: Replica, client: &Client) {
        let is_client_serving = matches!(*self.shared.parts.borrow(), Parts::Both(..));
        if is_client_serving {
            self.shared.set_parts(Parts::Copy(replica));
        }
        client.closing.cancel();
        client::delete_view(&self.options.dir).await;
    }
}

/// Waits until it is certain that the machine was removed. That excludes a copy that a recovery has left
/// behind, which may have records that the new cluster lacks.
async fn removed(replica: &Replica) {
    let mut is_removed = replica.node.is_removed.subscribe();
    while is_removed.wait_for(|is_removed| *is_removed).await.is_ok() {
        let is_admitted = is_removed.wait_for(|is_removed| !is_removed);
        if timeout(REMOVAL_CONFIRMATION, is_admitted).await.is_err() {
            return;
        }
    }
    std::future::pending().await
}

fn delete_copy(dir: &Path) {
    // the copy has written this file if it noticed its removal before it was closed
    _ = std::fs::remove_file(dir.join(SUPERSEDED_FILE));
    if let Err(error) = DiskLog::delete(dir) {
        tracing::error!(dir = %dir.display(), %error, "cannot delete the copy of the store");
    }
}
