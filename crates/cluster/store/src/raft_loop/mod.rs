//! The main loop of a member: requests and messages go to raft, raft's entries to disk, and
//! committed entries to the state.
//!
//! While one batch is written to disk, the loop goes on, and the next batch collects (group
//! commit). A member without others needs no raft ticks: its idle loop sleeps until a request
//! arrives or a lease expires.

mod apply;
mod clock;
mod expiry;
mod link_tests;
mod outbox;
mod read_index;
mod responses;
mod saving;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use prost_raft::Message as _;
use raft::eraftpb::{Message, MessageType};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::links::Links;
use crate::log::Log;
use crate::node::{Leadership, Node, ReceivedSnapshot, Request};
use crate::proto::etcdserverpb::{CompactionRequest, LeaseRevokeRequest};
use crate::proto::peerpb::peer_message;
use crate::proto::storepb::Command;
use crate::proto::storepb::command::Op;
use crate::raft_node::{InitialState, Input, Output, Proposal, RaftNode};
use crate::state::State;
use crate::{Error, members, roles};
use apply::Unsaved;
use clock::Clock;
use expiry::{Expiry, Position};
use outbox::Outbox;
use read_index::ReadIndex;
use responses::Responses;
use saving::{Saving, saved};
use upkeep::Upkeep;

/// The maximum number of requests in one batch. It limits how long the state is locked.
const MAX_BATCH: usize = 1_024;
/// Maximum time for another member to take over the leadership when this one stops.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The loop and its data.
pub(crate) struct RaftLoop {
    node: Arc<Node>,
    raft_node: RaftNode,
    /// Owned here, so that the file is closed when the loop ends.
    log: Log,
    queue: mpsc::UnboundedReceiver<Request>,
    responses: Responses,
    reads: ReadIndex,
    /// Sent whenever the loop is about to wait.
    outbox: Outbox,
    /// Proposals that wait for a leader.
    unproposed: Vec<Proposal>,
    /// The write in progress.
    saving: Option<Saving>,
    /// The tests that wait for the end of a write.
    disk_tests: Vec<oneshot::Sender<()>>,
    /// The state of a snapshot that raft is processing.
    received_state: Option<State>,
    applied: u64,
    unsaved: Unsaved,
    /// Whether this leader has proposed a compaction that is not applied yet.
    compacting: bool,
    expiry: Expiry,
    clock: Clock,
    upkeep: Upkeep,
    links: Links,
    /// The indexes of entries that cannot be applied.
    skipped: BTreeSet<u64>,
}

/// Why the loop continues.
enum Event {
    Requests(Vec<Request>),
    Saved(Result<(), Error>),
    /// A tick is due, or a lease has expired.
    Time,
}

impl RaftLoop {
    /// Recovers the member from its log. If it decides alone and may vote, it replays the log and
    /// leads when this returns.
    pub(crate) async fn start(
        node: Arc<Node>,
        log: Log,
        recovered: InitialState,
        queue: mpsc::UnboundedReceiver<Request>,
    ) -> Result<Self, Error> {
        let applied = recovered.applied;
        let skipped = log.skipped().await?;
        let member = node.member.identity.member_id;
        node.peers
            .set_members(&node.members.borrow(), &recovered.roles);
        let mut raft_loop = Self {
            raft_node: RaftNode::recover(member, recovered, node.member.retention.log_entries)?,
            log,
            queue,
            responses: Responses::default(),
            reads: ReadIndex::new(member),
            outbox: Outbox::default(),
            unproposed: Vec::new(),
            saving: None,
            disk_tests: Vec::new(),
            received_state: None,
            applied,
            unsaved: Unsaved::default(),
            compacting: false,
            expiry: Expiry::new(node.member.retention, Instant::now()),
            clock: Clock::new(Instant::now()),
            upkeep: Upkeep::new(),
            links: Links::default(),
            skipped,
            node,
        };
        // Apply the entries that are already committed first, because they may change who votes.
        // No write is in progress, so `Input::Saved` only collects raft's output.
        raft_loop.drive(Input::Saved)?;
        if raft_loop.node.may_vote.is_cancelled() {
            let led = raft_loop.lead_if_alone().await;
            raft_loop.note_defect(led).await?;
        }
        Ok(raft_loop)
    }

    async fn lead_if_alone(&mut self) -> Result<(), Error> {
        if !self.raft_node.is_sole_voter() {
            return Ok(());
        }
        self.drive(Input::Campaign)?;
        self.save_all().await?;
        debug_assert!(self.raft_node.leads(), "no other member votes");
        Ok(())
    }

    /// Makes this member the first one of a recovered cluster, before others that have waited for it.
    fn register_first_member(&mut self) -> Result<(), Error> {
        if !self.raft_node.leads() || !self.node.members.borrow().is_empty() {
            return Ok(());
        }
        let registration = members::put(&self.node.registration.borrow());
        let proposal = self.internal_proposal(registration);
        self.propose(vec![proposal])?;
        self.start_save();
        Ok(())
    }

    /// Notes an entry that has caused a panic, so that the next start skips it: otherwise the store
    /// could never start again. The panic depends only on the entry and the state, so that every
    /// member skips the same entries.
    async fn note_defect<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        if let Err(Error::Entry { index, .. }) = &result {
            self.skipped.insert(*index);
            self.log.set_skipped(self.skipped.clone()).await?;
        }
        result
    }

    /// Runs until the node closes or the disk fails. Pending requests then fail because their
    /// channels close.
    pub(crate) async fn run(mut self) -> Result<(), Error> {
        let ran = self.run_until_closed().await;
        self.note_defect(ran).await?;
        self.finish().await
    }

    async fn run_until_closed(&mut self) -> Result<(), Error> {
        let closing = self.node.closing.clone();
        if !self.node.may_vote.is_cancelled() {
            let permitted = closing.run_until_cancelled(self.node.may_vote.cancelled());
            if permitted.await.is_none() {
                return Ok(());
            }
            self.lead_if_alone().await?;
            self.register_first_member()?;
        }
        while let Some(event) = closing.run_until_cancelled(self.next_event()).await {
            self.process(event)?;
        }
        self.hand_over_leadership().await
    }

    /// Waits for the next event. No event is lost if this is cancelled.
    async fn next_event(&mut self) -> Event {
        self.outbox.send(&*self.node.peers);
        let lease_ends = if self.raft_node.leads() {
            self.node.lease_queue().next()
        } else {
            None
        };
        self.clock.skip(self.idle_ticks());
        let alarm = self.clock.alarm();
        let mut requests = Vec::new();
        tokio::select! {
            biased;
            result = saved(&mut self.saving) => Event::Saved(result),
            () = sleep_until(alarm) => Event::Time,
            _ = self.queue.recv_many(&mut requests, MAX_BATCH) => Event::Requests(requests),
            () = sleep_until(lease_ends) => Event::Time,
        }
    }

    fn process(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Requests(requests) => {
                self.run_due_ticks()?;
                self.process_requests(requests)?;
            }
            Event::Saved(result) => self.saved(result)?,
            Event::Time => self.run_due_ticks()?,
        }
        let position = || Position {
            revision: self.node.state().revision(),
            index: self.applied,
        };
        if let Some(index) = self.expiry.advance(Instant::now(), position) {
            self.raft_node.drop_entries(index);
        }
        if self.raft_node.leads() {
            let mut proposals = self.expired();
            proposals.extend(self.compaction());
            self.propose(proposals)?;
        }
        if let Some(context) = self.reads.next_round(Instant::now()) {
            self.drive(Input::ReadIndex(context))?;
        }
        self.start_save();
        Ok(())
    }

    fn process_requests(&mut self, requests: Vec<Request>) -> Result<(), Error> {
        let term = self.raft_node.term();
        let mut proposals = Vec::new();
        for request in requests {
            match request {
                Request::Propose(queued) => proposals.push(Proposal {
                    request_id: self.responses.add(queued.response_sender, term),
                    command: queued.command,
                }),
                Request::Read(read) => self.reads.add(read),
                Request::Receive { from, message } => self.receive(from, message)?,
                Request::ReceiveSnapshot(snapshot) => {
                    let ReceivedSnapshot { message, state } = *snapshot;
                    self.upkeep.heard_from(message.from);
                    self.received_state = Some(state);
                    self.drive(Input::Receive(Box::new(message)))?;
                    self.received_state = None;
                }
                Request::HandOverVote(to) => {
                    let own_id = self.node.member.identity.member_id;
                    self.drive(Input::ChangeRoles(roles::hand_over(own_id, to)))?;
                }
                Request::TestDisk(done) => {
                    self.disk_tests.retain(|test| !test.is_closed());
                    self.disk_tests.push(done);
                    if self.saving.is_none() {
                        self.drive(Input::SaveAgain)?;
                    }
                }
                Request::SnapshotSent { to, has_arrived } => {
                    self.drive(Input::SnapshotSent { to, has_arrived })?;
                }
            }
        }
        self.propose(proposals)
    }

    fn receive(&mut self, from: u64, message: peer_message::Kind) -> Result<(), Error> {
        self.upkeep.heard_from(from);
        match message {
            peer_message::Kind::Raft(encoded) => match Message::decode(&encoded[..]) {
                Ok(message) => {
                    self.raft_node.check(&message)?;
                    self.upkeep.note_answer(&message);
                    self.drive(Input::Receive(Box::new(message)))?;
                }
                Err(error) => tracing::warn!(%error, from, "ignoring malformed message"),
            },
            peer_message::Kind::LeaseRequest(request) => {
                let node = Arc::clone(&self.node);
                os::task::spawn(node.answer_lease_request(from, request));
            }
            peer_message::Kind::LeaseResponse(response) => {
                self.node.receive_lease_response(response);
            }
            peer_message::Kind::Health(health) => _ = self.node.health.send_replace(health),
            peer_message::Kind::DiskHangs(_) => self.upkeep.note_hanging_disk(from),
            peer_message::Kind::Dismissal(_) => self.node.dismissed.notify_waiters(),
            peer_message::Kind::LinkTest(test) => self.receive_link_test(test),
        }
        Ok(())
    }

    fn propose(&mut self, proposals: Vec<Proposal>) -> Result<(), Error> {
        if proposals.is_empty() {
            Ok(())
        } else {
            self.drive(Input::Propose(proposals))
        }
    }

    /// Passes an input to raft, and applies and sends the results.
    fn drive(&mut self, input: Input) -> Result<(), Error> {
        let Output {
            committed,
            snapshot,
            messages,
            reads,
            refused,
        } = self.raft_node.step(input)?;
        self.apply(committed)?;
        if let Some(snapshot) = snapshot {
            self.install_snapshot(&snapshot);
        }
        self.unproposed.extend(refused);
        for (context, index) in reads {
            self.reads.confirm(&context, index);
        }
        self.reads.applied(self.applied);
        self.publish_leadership();
        self.send(messages);
        Ok(())
    }

    /// Sends messages of raft. A snapshot is followed by the state that it announces.
    fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            let to = message.to;
            if message.msg_type() != MessageType::MsgSnapshot {
                self.outbox.add_raft(&message);
                continue;
            }
            message.set_snapshot(self.raft_node.snapshot());
            let state = self.node.state().clone();
            let sending = self.node.peers.send_snapshot(to, message, state);
            let node = Arc::clone(&self.node);
            os::task::spawn(async move {
                let has_arrived = sending.await;
                // fails only when the store stops
                _ = node.request(Request::SnapshotSent { to, has_arrived });
            });
        }
    }

    /// Tells the node who leads. A new leader renews all leases, because it does not know when
    /// their holders have renewed them. This includes leases that expired when it led before: the
    /// command that revokes them may have been lost.
    fn publish_leadership(&mut self) {
        let decides_alone = self.raft_node.leads() && self.raft_node.is_sole_voter();
        let own_id = self.node.member.identity.member_id;
        let is_heard = |leader: &u64| *leader == own_id || !self.upkeep.is_silent(*leader);
        let current = Leadership {
            term: self.raft_node.term(),
            leader: self.raft_node.leader().filter(is_heard),
            leads: self.raft_node.leads(),
            decides_alone,
            since: Instant::now(),
        };
        let roles = self.raft_node.roles();
        if *self.node.roles.borrow() != *roles {
            self.node
                .peers
                .set_members(&self.node.members.borrow(), roles);
            self.node.roles.send_replace(roles.clone());
        }
        let previous = *self.node.leadership.borrow();
        let is_unchanged = previous
            == Leadership {
                since: previous.since,
                ..current
            };
        if is_unchanged {
            return;
        }
        if current.leads && !previous.leads {
            let state = self.node.state();
            let mut lease_queue = self.node.lease_queue();
            lease_queue.reset(state.leases(), current.since);
            self.upkeep.begin_leadership();
            self.links.begin_leadership();
            self.compacting = false;
        }
        if !current.leads {
            // Drop the internal proposals, for which no caller waits. They may revoke leases that
            // the next leader has renewed.
            self.unproposed
                .retain(|proposal| self.responses.contains(proposal.request_id));
        }
        self.node.leadership.send_replace(current);
    }

    /// Lets another voter lead, so that the cluster accepts writes without waiting for an election.
    async fn hand_over_leadership(&mut self) -> Result<(), Error> {
        let Some(successor) = self.successor() else {
            return Ok(());
        };
        self.drive(Input::Transfer(successor))?;
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        while self.raft_node.leads() {
            match timeout_at(deadline, self.next_event()).await {
                Ok(event) => self.process(event)?,
                Err(_) => return Ok(()),
            }
        }
        Ok(())
    }

    /// Commands that revoke the expired leases.
    fn expired(&mut self) -> Vec<Proposal> {
        let due = self.node.lease_queue().take_expired(Instant::now());
        due.into_iter()
            .map(|id| self.internal_proposal(Op::Revoke(LeaseRevokeRequest { id })))
            .collect()
    }

    /// A command that compacts the history, if it has become too long or too old.
    fn compaction(&mut self) -> Option<Proposal> {
        if self.compacting {
            return None;
        }
        let revision = {
            let state = self.node.state();
            let kept = self.node.member.retention.revisions;
            let by_size = revision_to_compact_at(&state, kept, self.node.quota.history_bytes());
            let by_age = self
                .expiry
                .revision_to_compact_at(state.revision(), state.compacted());
            by_size.max(by_age)?
        };
        self.compacting = true;
        Some(self.internal_proposal(Op::Compact(CompactionRequest {
            revision,
            physical: false,
        })))
    }

    fn internal_proposal(&mut self, op: Op) -> Proposal {
        Proposal {
            request_id: self.responses.new_id(),
            command: Command { op: Some(op) }.encode_to_vec(),
        }
    }
}

/// The revision to compact at, if the history has become too long or too large. The length may
/// exceed `kept` by a tenth, and half of the maximum size is kept.
fn revision_to_compact_at(state: &State, kept: i64, history_bytes: usize) -> Option<i64> {
    let revisions = state.revision() - state.compacted().max(0);
    let is_long = revisions >= kept + kept / 10;
    let by_length = is_long.then(|| state.revision() - kept);
    by_length.max(state.revision_to_compact(history_bytes, history_bytes / 2))
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
