//! A member without a copy. It passes all requests on to a member with one.
//!
//! At rest, a client has one connection, to the leader. When that is late, the client connects to all
//! copies: they tell it who leads, and any of them can renew its leases.
//!
//! | module | purpose |
//! |---|---|
//! | `link` | the connection to one copy |
//! | `choice` | which cluster and which copy to use; pure |
//! | `search` | opens and closes links, and finds copies that are not known yet |
//! | `proxy` | passes the requests of etcd's API on |
//! | `peer` | answers other members |
//! | `saved_view` | the copies that a client tries after a restart |
//!
//! A *copy* is a member that has the records. Its *view* names the leader and all copies. The
//! leader may *invite* a client to take a copy too. Each recovery or restore begins a new
//! *incarnation* of the cluster, and a client follows the latest one.

mod choice;
mod link;
mod peer;
mod proxy;
mod saved_view;
mod search;

pub(crate) use saved_view::{delete_view, read_view, saved_view};

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::grpc::MAX_PEER_MESSAGE_BYTES;
use crate::node::REQUEST_TIMEOUT;
use crate::peers::add_part;
use crate::proto::peerpb::peer_client::PeerClient;
use crate::proto::peerpb::{Beat, ExportRequest, Member, View};
use crate::state::State;
use crate::{ClusterOptions, ClusterStatus, Place};
use link::Link;

/// How many links one backup tries.
const EXPORT_ATTEMPTS: usize = 3;

/// A running client.
pub(crate) struct Client {
    /// Cancelled when the client must stop.
    pub(crate) closing: CancellationToken,
    /// The directory of the store.
    pub(crate) dir: PathBuf,
    profile: Profile,
    pub(crate) cluster: ClusterOptions,
    known: watch::Sender<Known>,
    links: watch::Sender<Links>,
    /// Notified when a link has news.
    changed: Notify,
}

/// What a client tells the copies about itself.
pub(crate) struct Profile {
    name: String,
    place: watch::Receiver<Place>,
    leaving: CancellationToken,
    interest: watch::Sender<Interest>,
}

/// Whether a client takes a copy.
enum Interest {
    Declines,
    Accepts,
    /// By the member with this name and address.
    Invited(String, String),
}

/// What a client knows of the cluster.
struct Known {
    /// The view of the copy in use. While no copy answers, it is the last view without its leader.
    view: View,
    leaderless_since: Instant,
    /// A copy that refuses this member, while no other one answers.
    refused_by: Option<Refusal>,
}

#[derive(Clone)]
struct Refusal {
    address: String,
    /// The ID and the incarnation of the copy's cluster.
    cluster: (u64, i64),
}

/// The links to the copies of the latest incarnation.
#[derive(Default)]
struct Links {
    /// The one for requests.
    chosen: Option<Arc<Link>>,
    all: Vec<Arc<Link>>,
}

impl Known {
    /// For how long there has been no leader; zero if there is one.
    fn without_leader(&self) -> Duration {
        match self.view.leader {
            Some(_) => Duration::ZERO,
            None => self.leaderless_since.elapsed(),
        }
    }
}

impl Profile {
    pub(crate) fn new(
        name: &str,
        place: watch::Receiver<Place>,
        leaving: CancellationToken,
    ) -> Self {
        Self {
            name: name.to_owned(),
            place,
            leaving,
            interest: watch::Sender::new(Interest::Declines),
        }
    }

    fn accepts_copy(&self) -> bool {
        matches!(*self.interest.borrow(), Interest::Accepts) && !self.leaving.is_cancelled()
    }

    fn invite(&self, host: &Link) {
        if self.accepts_copy() {
            let invited = Interest::Invited(host.name.clone(), host.address.clone());
            self.interest.send_replace(invited);
        }
    }

    fn beat(&self) -> Beat {
        Beat {
            name: self.name.clone(),
            zone: self.place.borrow().zone.clone(),
            declines_copy: !self.accepts_copy(),
            renewal: None,
        }
    }
}

impl Client {
    /// Starts a client of the copies in `view`. It keeps later views in `dir`.
    pub(crate) fn start(
        profile: Profile,
        cluster: ClusterOptions,
        dir: PathBuf,
        view: View,
    ) -> Arc<Self> {
        let client = Arc::new(Self {
            closing: CancellationToken::new(),
            dir: dir.clone(),
            profile,
            cluster,
            known: watch::Sender::new(Known {
                view: without_leader(view),
                leaderless_since: Instant::now(),
                refused_by: None,
            }),
            links: watch::Sender::default(),
            changed: Notify::new(),
        });
        let running = Arc::clone(&client);
        os::task::spawn(async move {
            tokio::select! {
                biased;
                () = running.closing.cancelled() => {}
                never = search::run(&running) => match never {},
                never = saved_view::follow(running.known.subscribe(), dir) => match never {},
            }
            running.links.send_replace(Links::default());
        });
        client
    }

    /// Tells the leader from now on that this member can take a copy.
    pub(crate) fn accept_copy(&self) {
        self.profile.interest.send_replace(Interest::Accepts);
    }

    /// Waits until this member is to take a copy. Returns the name and address of the member that says so.
    pub(crate) async fn invitation(&self) -> (String, String) {
        let mut interest = self.profile.interest.subscribe();
        loop {
            if let Interest::Invited(name, address) = &*interest.borrow_and_update() {
                return (name.clone(), address.clone());
            }
            // fails only if the sender is dropped, which `self` owns
            _ = interest.changed().await;
        }
    }

    /// Acts as if the copy in use had invited this member.
    pub(crate) fn invite_itself(&self) {
        if let Some(link) = &self.links.borrow().chosen {
            self.profile.invite(link);
        }
    }

    pub(crate) fn cluster_status(&self) -> ClusterStatus {
        let known = self.known.borrow();
        ClusterStatus {
            leader: known.view.leader.clone(),
            is_writable: known.view.is_writable,
            without_leader: known.without_leader(),
            members: known.view.copies.iter().map(Into::into).collect(),
            superseded_by: known
                .refused_by
                .as_ref()
                .map(|refusal| refusal.address.clone()),
            is_removed: known.refused_by.as_ref().is_some_and(|refusal| {
                refusal.cluster == (known.view.cluster_id, known.view.incarnation)
            }),
        }
    }

    /// See [`Store::leader_after`](crate::Store::leader_after).
    pub(crate) async fn leader_after(&self, previous: Option<&str>) -> Option<String> {
        let mut known = self.known.subscribe();
        let known = known
            .wait_for(|it| it.view.leader.as_deref() != previous)
            .await;
        known.ok().and_then(|known| known.view.leader.clone())
    }

    /// Asks the cluster to remove `member`, this member's own former copy, from raft.
    pub(crate) async fn leave(&self, member: Member) -> Result<(), Status> {
        let link = self.link().await?;
        let mut peer = PeerClient::new(link.channel.clone());
        let left = timeout(REQUEST_TIMEOUT, link.request(peer.leave(member))).await;
        left.map_err(|_| no_copy())?.map(drop)
    }

    /// Reads the state of a copy. Begins again if the client changes to another copy meanwhile, as it
    /// does when it has found the leader.
    pub(crate) async fn export(&self) -> Result<State, Status> {
        for _ in 1..EXPORT_ATTEMPTS {
            let link = self.link().await?;
            let failure = match Self::export_from(&link).await {
                Ok(state) => return Ok(state),
                Err(failure) => failure,
            };
            let mut links = self.links.subscribe();
            let is_other = |chosen: &Arc<Link>| !Arc::ptr_eq(chosen, &link);
            let replaced = links.wait_for(|links| links.chosen.as_ref().is_some_and(is_other));
            if timeout(REQUEST_TIMEOUT, replaced).await.is_err() {
                return Err(failure);
            }
        }
        let link = self.link().await?;
        Self::export_from(&link).await
    }

    async fn export_from(link: &Link) -> Result<State, Status> {
        let peer = PeerClient::new(link.channel.clone());
        let mut peer = peer.max_decoding_message_size(MAX_PEER_MESSAGE_BYTES);
        let exported = link.request(peer.export(ExportRequest {})).await?;
        let (mut parts, mut state) = (exported.into_inner(), State::default());
        while let Some(part) = link.request(parts.message()).await? {
            add_part(&mut state, part);
        }
        Ok(state)
    }

    /// The link to the copy in use. Waits for one as long as a copy would wait for a leader.
    async fn link(&self) -> Result<Arc<Link>, Status> {
        let mut links = self.links.subscribe();
        let chosen = async {
            let links = links.wait_for(|links| links.chosen.is_some()).await.ok()?;
            links.chosen.clone()
        };
        let chosen = timeout(REQUEST_TIMEOUT, self.closing.run_until_cancelled(chosen)).await;
        chosen.ok().flatten().flatten().ok_or_else(no_copy)
    }
}

fn no_copy() -> Status {
    Status::unavailable("etcdserver: no machine with a copy of the store answers")
}

/// What remains true of a view when its copy does not answer.
fn without_leader(mut view: View) -> View {
    (view.term, view.leader, view.is_writable) = (0, None, false);
    for copy in &mut view.copies {
        (copy.online, copy.is_behind, copy.lag) = (None, false, 0);
    }
    view
}
