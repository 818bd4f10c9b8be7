//! What a copy does for its clients: it renews their leases and tells them who leads. The leader also
//! notices which of them fall silent, and asks for the changes that [`copies`] decides.
//!
//! A *copy* is a member that has the records, and a *client* is a member that passes its requests
//! on to a copy. A client sends *beats*, and the copy answers with *pulses*. A pulse may invite the
//! client to take a copy. A *volunteer* is a client that would accept. A *standby* is a copy
//! without a vote; the leader *dismisses* a surplus standby, which then becomes a client.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::copies::{self, CopyChange, CopyState, Holder, Volunteer, wanted_copies};
use crate::node::{Node, ProposeError, REQUEST_TIMEOUT};
use crate::proto::peerpb::{
    Beat, Dismissal, LeaseRequest, LeaseResponse, Member, Pulse, peer_message,
};
use crate::roles::{MAX_LAG, has_role};
use crate::{ClusterOptions, members};

/// The interval at which the leader checks the clients and the copies.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time in which a new copy must answer the leader for the first time.
const FIRST_ANSWER: Duration = Duration::from_secs(5);
/// The number of pulses that may wait for a slow client.
const MAX_PULSES: usize = 16;

/// Answers the beats of a client.
pub(crate) fn attach(node: Arc<Node>, beats: Streaming<Beat>) -> ReceiverStream<Pulse> {
    let (pulses, stream) = mpsc::channel(MAX_PULSES);
    os::task::spawn(async move {
        let (mut name, invitation) = (String::new(), Arc::default());
        let answer = answer_beats(&node, beats, &pulses, &mut name, &invitation);
        node.closing.run_until_cancelled(answer).await;
        node.clients.forget(&name, &invitation);
    });
    ReceiverStream::new(stream)
}

/// Answers beats until the client has gone, and stores the client's name in `name`. Also sends a
/// pulse when the leadership changes or the client is invited.
async fn answer_beats(
    node: &Node,
    mut beats: Streaming<Beat>,
    pulses: &mpsc::Sender<Pulse>,
    name: &mut String,
    invitation: &Arc<Notify>,
) {
    let mut leadership = node.leadership.subscribe();
    let mut renewals = FuturesUnordered::new();
    let mut known_view = None;
    loop {
        let mut pulse = Pulse::default();
        tokio::select! {
            beat = beats.message() => {
                let Ok(Some(mut beat)) = beat else { return };
                let renewal = beat.renewal.take();
                name.clone_from(&beat.name);
                node.clients.note(beat, invitation);
                if let Some(request) = renewal {
                    renewals.push(renew(node, request));
                    continue;
                }
            }
            // the client repeats a renewal that has failed
            Some(renewed) = renewals.next() => pulse.renewal = Result::ok(renewed),
            () = invitation.notified() => pulse.is_invitation = true,
            _ = leadership.changed() => {}
        }
        pulse.revision = node.state().revision();
        let view = Some(node.view());
        if view != known_view {
            known_view.clone_from(&view);
            pulse.view = view;
        }
        if pulses.send(pulse).await.is_err() {
            return;
        }
    }
}

async fn renew(node: &Node, request: LeaseRequest) -> Result<LeaseResponse, ProposeError> {
    let (id, seconds) = (request.id, node.renew_for_client(request.leases).await?);
    Ok(LeaseResponse { id, seconds })
}

/// Caches the list of silent clients, so that the leader does not list all members at each check.
struct SilentClients {
    /// The sorted names of the clients that were heard. The cache is valid while they are the same.
    heard: Vec<String>,
    /// The members that were not heard, and have no copy.
    names: Vec<String>,
}

impl SilentClients {
    fn find(cluster: &ClusterOptions, copies: &members::Members, heard: Vec<String>) -> Self {
        let names = (cluster.others)()
            .into_iter()
            .map(|(name, _)| name)
            .filter(|name| heard.binary_search(name).is_err())
            .filter(|name| copies.values().all(|copy| copy.name != *name))
            .collect();
        SilentClients { heard, names }
    }
}

/// While this member leads, reports the silent members and keeps the right number of copies. The
/// copies stay as they are while `is_replacing` says that the records are about to be replaced.
pub(crate) async fn look_after_members(
    node: &Node,
    cluster: &ClusterOptions,
    is_replacing: &AtomicBool,
    silent_members: &watch::Sender<Vec<String>>,
) -> Infallible {
    let mut leadership = node.leadership.subscribe();
    let mut members = node.members.subscribe();
    let mut silent_copies = node.silent_members.subscribe();
    let mut silent_clients: Option<SilentClients> = None;
    let mut copies = Arc::default();
    let mut copies_changed_at = Instant::now();
    loop {
        let leads = leadership.borrow_and_update().leads;
        let latest = Arc::clone(&members.borrow_and_update());
        if !Arc::ptr_eq(&latest, &copies) {
            copies = latest;
            copies_changed_at = Instant::now();
            silent_clients = None;
        }
        let mut silent = silent_copies.borrow_and_update().clone();
        // without clients or surplus copies there is nothing to check until a client arrives
        let mut needs_checks = false;
        if leads {
            let (heard, volunteers) = node.clients.heard();
            silent_clients.take_if(|cached| cached.heard != heard);
            let cached =
                silent_clients.get_or_insert_with(|| SilentClients::find(cluster, &copies, heard));
            silent.extend_from_slice(&cached.names);
            needs_checks = !node.clients.is_empty() || copies.len() > node.wanted_copies();
            if needs_checks && !is_replacing.load(Ordering::Relaxed) {
                let may_be_new = copies_changed_at.elapsed() < FIRST_ANSWER;
                node.change_copies(&volunteers, may_be_new);
            }
        }
        if *silent_members.borrow() != silent {
            silent_members.send_replace(silent);
        }
        // these fail only if the node is dropped
        tokio::select! {
            _ = leadership.changed() => silent_clients = None,
            _ = members.changed() => {}
            _ = silent_copies.changed() => {}
            () = node.clients.arrived.notified(), if leads && !needs_checks => {}
            () = sleep(CHECK_INTERVAL), if needs_checks => {}
        }
    }
}

impl Node {
    fn wanted_copies(&self) -> usize {
        wanted_copies(self.member.max_voters)
    }

    /// Whether a new member with this name should be a client.
    pub(crate) fn has_enough_copies_without(&self, name: &str) -> bool {
        let members = self.members.borrow();
        members.len() >= self.wanted_copies() && members.values().all(|member| member.name != name)
    }

    /// Removes a standby, and waits until raft does not count on it any more.
    pub(crate) async fn release(&self, member: &Member) -> Result<(), Status> {
        self.linearize().await?;
        if self.members.borrow().contains_key(&member.id) {
            if self.roles.borrow().voters.contains(&member.id) {
                return Err(Status::failed_precondition("the member votes"));
            }
            self.propose(members::remove(&member.name)).await?;
        }
        let mut roles = self.roles.subscribe();
        let is_out = roles.wait_for(|roles| !has_role(roles, member.id));
        let is_out = timeout(REQUEST_TIMEOUT, is_out).await.is_ok();
        is_out.then_some(()).ok_or(ProposeError::TimedOut.into())
    }

    /// Invites a client or dismisses a standby, if `copies::next_change` asks for it.
    fn change_copies(&self, volunteers: &[Volunteer], may_be_new: bool) {
        let members = Arc::clone(&self.members.borrow());
        // a leader that was removed only hands over
        let is_listed = members.contains_key(&self.member.identity.member_id);
        if !is_listed {
            return;
        }
        let holders = members.values().map(|member| Holder {
            name: &member.name,
            zone: &member.zone,
            state: self.copy_state(member.id, may_be_new),
        });
        match copies::next_change(&Vec::from_iter(holders), volunteers, self.wanted_copies()) {
            Some(CopyChange::Invite(name)) => self.clients.invite(name),
            Some(CopyChange::Dismiss(name)) => {
                if let Some(member) = members.values().find(|member| member.name == name) {
                    let dismissal = peer_message::Kind::Dismissal(Dismissal {});
                    self.peers.send(member.id, vec![dismissal]);
                }
            }
            None => {}
        }
    }

    /// Judges a copy by its health and role. With `may_be_new`, the list of copies has just
    /// changed: a member that has received nothing yet counts as receiving instead of offline.
    fn copy_state(&self, id: u64, may_be_new: bool) -> CopyState {
        let (roles, health) = (self.roles.borrow(), self.health.borrow());
        match health.members.iter().find(|member| member.id == id) {
            Some(health) if !health.online && !health.has_copy && may_be_new => {
                CopyState::Receiving
            }
            Some(health) if !health.online => CopyState::Offline,
            Some(_) if roles.voters.contains(&id) => CopyState::Voter,
            Some(health) if health.has_copy && health.lag <= MAX_LAG => CopyState::Standby,
            _ => CopyState::Receiving,
        }
    }
}
