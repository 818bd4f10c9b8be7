//! A raft node without I/O: each input returns what to apply, to send and to save.
//!
//! Saving does not block the node: while one [`Save`] is written, it processes further inputs and
//! collects the next one. Messages that promise something wait until that is durable.
//!
//! The *roles* say which members vote and which only receive the log (raft's `ConfState`).

mod log_cache;
#[cfg(test)]
mod tests;

use prost_raft::Message as _;
use raft::eraftpb::{
    ConfChangeV2, ConfState, Entry, EntryType, HardState, Message, MessageType, Snapshot,
};
use raft::{Config, RawNode, Ready, SnapshotStatus, StateRole};

use crate::Error;
use log_cache::LogCache;

use crate::random::random_id;

/// The number of ticks without a heartbeat after which a member starts an election. The actual
/// number is random between this and twice as many.
const ELECTION_TICKS: usize = 8;
/// The number of ticks between two heartbeats.
const HEARTBEAT_TICKS: usize = 2;
/// The maximum size of a message with entries, in bytes.
const MAX_APPEND_BYTES: u64 = 1 << 20;

/// A raft node with the end of its log.
pub(crate) struct RaftNode {
    node: RawNode<LogCache>,
    member: u64,
    /// What is to be saved next.
    unsaved: Option<Save>,
    /// The number of the last ready that the current write makes durable.
    saving: Option<u64>,
    /// The number of the last *ready*: a batch of work that raft hands out, see [`Ready`].
    last_ready: u64,
    /// The number of the last ready that is durable.
    last_saved: u64,
    /// The number of the last ready in which roles have changed.
    last_role_change: u64,
    /// The last term and vote that were to be saved.
    voted: (u64, u64),
    /// A term, and its election timeout in ticks.
    election_timeout: (u64, usize),
}

/// An input of the node.
#[derive(Debug)]
pub(crate) enum Input {
    /// A fixed time has passed.
    Tick,
    /// Campaign for the leadership.
    Campaign,
    /// Propose commands.
    Propose(Vec<Proposal>),
    /// Process a message of another member.
    Receive(Box<Message>),
    /// Confirm the commit index with the leader. The result has the same context.
    ReadIndex(Vec<u8>),
    /// Propose new roles for the members.
    ChangeRoles(ConfChangeV2),
    /// Hand the leadership over to this member.
    Transfer(u64),
    /// A snapshot was sent to another member. Even if it has arrived, the member may lose it in a
    /// crash.
    SnapshotSent { to: u64, has_arrived: bool },
    /// Ask for a [`Save`], even if nothing has changed.
    SaveAgain,
    /// The last [`Save`] is durable.
    Saved,
}

/// A command with the ID under which its response is awaited.
#[derive(Debug, PartialEq)]
pub(crate) struct Proposal {
    pub(crate) request_id: u64,
    pub(crate) command: Vec<u8>,
}

/// The result of a step. Apply `committed` and `snapshot` before `messages` are sent, because a
/// message may announce the state after them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Output {
    pub(crate) committed: Vec<Committed>,
    /// The state was replaced by the one of this snapshot, which a message has brought.
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) messages: Vec<Message>,
    /// Confirmed reads: the context, and the index up to which entries must be applied.
    pub(crate) reads: Vec<(Vec<u8>, u64)>,
    /// Proposals that were not accepted, because there is no leader. They can be repeated.
    pub(crate) refused: Vec<Proposal>,
}

/// A committed command. It is empty in raft's own entries.
#[derive(Debug, PartialEq)]
pub(crate) struct Committed {
    pub(crate) index: u64,
    /// The term of the leader that proposed the entry.
    pub(crate) term: u64,
    /// Set if this member has proposed the command.
    pub(crate) request_id: Option<u64>,
    pub(crate) command: Vec<u8>,
}

/// What must be durable before `messages` are sent.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Save {
    /// The log starts again after this snapshot.
    pub(crate) snapshot: Option<Snapshot>,
    /// New entries. They replace those from the same index on.
    pub(crate) entries: Vec<Entry>,
    /// Set if the term, the vote or the roles have changed. The commit index alone needs no write,
    /// because a new leader determines it again.
    pub(crate) hard_state: Option<HardState>,
    pub(crate) messages: Vec<Message>,
}

/// The durable state that a node starts from.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct InitialState {
    pub(crate) hard_state: HardState,
    /// The first entry marks the end of what was removed. Empty in a member that has just joined.
    pub(crate) entries: Vec<Entry>,
    /// The index of the last entry that is contained in the state.
    pub(crate) applied: u64,
    /// The roles of the members after that entry.
    pub(crate) roles: ConfState,
}

impl InitialState {
    /// The initial state of a new cluster, whose only voter is `member`. Its log starts with an
    /// empty entry, so that later members start from a snapshot.
    pub(crate) fn genesis(member: u64) -> Self {
        let entry = Entry {
            index: 1,
            term: 1,
            ..Default::default()
        };
        let hard_state = HardState {
            term: 1,
            vote: 0,
            commit: 1,
        };
        Self {
            hard_state,
            entries: vec![entry],
            applied: 1,
            roles: sole_voter(member),
        }
    }
}

/// The roles in a cluster with one member.
pub(crate) fn sole_voter(member: u64) -> ConfState {
    ConfState {
        voters: vec![member],
        ..Default::default()
    }
}

impl RaftNode {
    /// Creates the node from its durable state. It keeps `kept_entries` applied entries for members
    /// that lag behind.
    pub(crate) fn recover(
        member: u64,
        mut recovered: InitialState,
        kept_entries: u64,
    ) -> raft::Result<Self> {
        // applied entries were committed, even if a later commit index was not saved
        let commit = &mut recovered.hard_state.commit;
        *commit = recovered.applied.max(*commit);
        let config = Config {
            id: member,
            applied: recovered.applied,
            pre_vote: true,
            check_quorum: true,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            max_size_per_msg: MAX_APPEND_BYTES,
            ..Config::new(member)
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, LogCache::new(recovered, kept_entries), &logger)?;
        Ok(Self {
            node,
            member,
            unsaved: None,
            saving: None,
            last_ready: 0,
            last_saved: 0,
            last_role_change: 0,
            voted: (0, 0),
            election_timeout: (0, ELECTION_TICKS),
        })
    }

    /// Processes an input. Call [`next_save`](Self::next_save) afterwards if nothing is being
    /// written.
    pub(crate) fn step(&mut self, input: Input) -> raft::Result<Output> {
        let mut output = Output::default();
        match input {
            Input::Tick => {
                self.choose_election_timeout();
                self.node.tick();
            }
            Input::Campaign => self.node.campaign()?,
            Input::Propose(proposals) => self.propose(proposals, &mut output)?,
            // raft refuses messages of members that were removed
            Input::Receive(message) => _ = self.node.step(*message),
            Input::ReadIndex(context) => self.node.read_index(context),
            // refused while another change is in progress; the next check repeats it
            Input::ChangeRoles(change) => _ = self.node.propose_conf_change(Vec::new(), change),
            Input::Transfer(member) => self.node.transfer_leader(member),
            Input::SnapshotSent { to, has_arrived } => {
                let status = if has_arrived {
                    SnapshotStatus::Finish
                } else {
                    SnapshotStatus::Failure
                };
                self.node.report_snapshot(to, status);
            }
            Input::SaveAgain => {
                let hard_state = self.node.raft.hard_state();
                self.unsaved.get_or_insert_default().hard_state = Some(hard_state);
            }
            Input::Saved => {
                if let Some(number) = self.saving.take() {
                    self.last_saved = number;
                    self.node.on_persist_ready(number);
                }
            }
        }
        self.collect(&mut output)?;
        Ok(output)
    }

    /// Fails if a message shows that this member's log has lost committed entries. The commit index
    /// of a heartbeat covers only what this member has acknowledged, and a leader has all that its
    /// followers have committed. So neither index can be beyond the end of an intact log. raft
    /// itself would panic, or continue without the entries.
    pub(crate) fn check(&self, message: &Message) -> Result<(), Error> {
        let last = self.last_index();
        let is_current = message.term >= self.term();
        let knows_commit = match message.msg_type() {
            MessageType::MsgHeartbeat => is_current,
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse => {
                is_current && self.node.raft.state == StateRole::Leader
            }
            _ => false,
        };
        if knows_commit && message.commit > last {
            Err(Error::Restored {
                last,
                acknowledged: message.commit,
            })
        } else {
            Ok(())
        }
    }

    /// Takes what is to be written next. Process [`Input::Saved`] when it is durable, and only then
    /// call this again.
    pub(crate) fn next_save(&mut self) -> Option<Save> {
        debug_assert!(self.saving.is_none(), "one write after the other");
        let save = self.unsaved.take()?;
        self.saving = Some(self.last_ready);
        Some(save)
    }

    /// The current term.
    pub(crate) fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// The leader that this member follows, or itself.
    pub(crate) fn leader(&self) -> Option<u64> {
        Some(self.node.raft.leader_id).filter(|leader| *leader != raft::INVALID_ID)
    }

    /// Drops the applied entries up to an index. A member that needs them gets a snapshot.
    pub(crate) fn drop_entries(&mut self, index: u64) {
        self.node.mut_store().drop_up_to(index);
    }

    /// Whether the node is the leader and has committed all earlier entries.
    pub(crate) fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader && self.node.raft.commit_to_current_term()
    }

    /// Whether the last tick has sent the heartbeats. A member that does not lead waits for none.
    pub(crate) fn is_at_heartbeat(&self) -> bool {
        self.node.raft.state != StateRole::Leader || self.node.raft.heartbeat_elapsed() == 0
    }

    /// The number of next ticks that only advance a counter: those before the leader's next
    /// heartbeat, and those before a follower has missed one.
    pub(crate) fn idle_ticks(&self) -> u32 {
        let raft = &self.node.raft;
        let (limit, elapsed) = match raft.state {
            StateRole::Leader => (HEARTBEAT_TICKS, raft.heartbeat_elapsed()),
            StateRole::Follower => (2 * HEARTBEAT_TICKS, raft.election_elapsed),
            StateRole::PreCandidate | StateRole::Candidate => return 0,
        };
        u32::try_from(limit.saturating_sub(elapsed + 1)).unwrap_or(0)
    }

    /// The current roles of the members.
    pub(crate) fn roles(&self) -> &ConfState {
        self.node.store().roles()
    }

    /// Whether this member alone decides, so that it can neither lose its leadership nor miss a
    /// write.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let roles = self.roles();
        let has_change = self.node.raft.has_pending_conf();
        roles.voters == [self.member] && roles.voters_outgoing.is_empty() && !has_change
    }

    /// Describes the state after the last committed entry. A message with a snapshot announces this
    /// one, because it is the one that is sent.
    pub(crate) fn snapshot(&self) -> Snapshot {
        self.node.store().describe_snapshot()
    }

    /// The index of the last entry in the log.
    pub(crate) fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// The index up to which the log of `member` matches the leader's. Only the leader knows it.
    pub(crate) fn matched(&self, member: u64) -> u64 {
        let progress = self.node.raft.prs().get(member);
        progress.map_or(0, |progress| progress.matched)
    }

    /// Replaces the election timeout that raft has chosen, because the simulation cannot repeat
    /// raft's random numbers.
    fn choose_election_timeout(&mut self) {
        let term = self.term();
        if self.election_timeout.0 != term {
            let extra = random_id().unsigned_abs() as usize % ELECTION_TICKS;
            self.election_timeout = (term, ELECTION_TICKS + extra);
        }
        let raft = &mut self.node.raft;
        raft.set_randomized_election_timeout(self.election_timeout.1);
    }

    fn propose(&mut self, proposals: Vec<Proposal>, output: &mut Output) -> raft::Result<()> {
        for proposal in proposals {
            let context = context(self.member, proposal.request_id);
            match self.node.propose(context, proposal.command.clone()) {
                Err(raft::Error::ProposalDropped) => output.refused.push(proposal),
                result => result?,
            }
        }
        Ok(())
    }

    /// Processes all readies that raft has.
    fn collect(&mut self, output: &mut Output) -> raft::Result<()> {
        loop {
            // with nothing left to write, all readies so far count as durable
            if self.saving.is_none() && self.unsaved.is_none() {
                self.node.on_persist_ready(self.last_ready);
            }
            if !self.node.has_ready() {
                return Ok(());
            }
            let ready = self.node.ready();
            self.process(ready, output)?;
        }
    }

    fn process(&mut self, mut ready: Ready, output: &mut Output) -> raft::Result<()> {
        self.last_ready = ready.number();
        if ready.committed_entries().iter().any(changes_roles) {
            self.last_role_change = self.last_ready;
        }
        self.keep(&ready, output);
        // raft allows these messages before the write, and the "persisted" ones only after it; of
        // those, only promises really need to wait
        let messages = ready.take_messages();
        self.dispatch(messages, |_| false, output);
        let messages = ready.take_persisted_messages();
        self.dispatch(messages, is_promise, output);
        let reads = ready.take_read_states().into_iter();
        output
            .reads
            .extend(reads.map(|read| (read.request_ctx, read.index)));
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        if let Some(last) = committed.last().map(|entry| entry.index) {
            self.apply_roles(&committed)?;
            self.node.mut_store().set_applied(last);
            self.node.advance_apply_to(last);
        }
        let member = self.member;
        let committed = committed
            .into_iter()
            .map(|entry| Committed::new(member, entry));
        output.committed.extend(committed);
        Ok(())
    }

    /// Sends messages at once, or after the next [`Save`] if they promise something.
    ///
    /// After a change of roles, all messages wait until the commit index is durable. Otherwise a
    /// member that restarts could decide with the previous voters, while others already use the new
    /// ones.
    fn dispatch(
        &mut self,
        messages: Vec<Message>,
        is_promise: fn(&Message) -> bool,
        output: &mut Output,
    ) {
        let has_unsaved_roles = self.last_role_change > self.last_saved;
        let is_saving = self.saving.is_some() || self.unsaved.is_some();
        for message in messages {
            if has_unsaved_roles || (is_saving && is_promise(&message)) {
                self.unsaved.get_or_insert_default().messages.push(message);
            } else {
                output.messages.push(message);
            }
        }
    }

    /// Adds the entries of a ready to the cache and to the next [`Save`].
    fn keep(&mut self, ready: &Ready, output: &mut Output) {
        let hard_state = self.node.raft.hard_state();
        let voted = (hard_state.term, hard_state.vote);
        let has_voted = std::mem::replace(&mut self.voted, voted) != voted;
        let has_snapshot = !ready.snapshot().is_empty();
        if has_snapshot {
            self.node.mut_store().reset(ready.snapshot());
            // Set the applied index now. raft would update it only with the next committed entry,
            // and would panic if an election came first.
            self.node.raft.raft_log.applied = ready.snapshot().get_metadata().index;
            let save = self.unsaved.get_or_insert_default();
            save.entries.clear();
            save.snapshot = Some(ready.snapshot().clone());
            output.snapshot = Some(ready.snapshot().clone());
        }
        if let Some(first) = ready.entries().first() {
            let save = self.unsaved.get_or_insert_default();
            save.entries.retain(|entry| entry.index < first.index);
            save.entries.extend_from_slice(ready.entries());
            self.node.mut_store().append(ready.entries());
        }
        let has_new_roles = self.last_role_change == self.last_ready;
        if has_voted || has_snapshot || has_new_roles {
            self.unsaved.get_or_insert_default().hard_state = Some(hard_state.clone());
        }
        self.node.mut_store().set_hard_state(hard_state);
    }

    /// Ends the leadership of a member that an earlier leader has removed. raft would panic.
    fn resign_if_removed(&mut self) {
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader && raft.prs().get(raft.id).is_none() {
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
    }

    fn apply_roles(&mut self, committed: &[Entry]) -> raft::Result<()> {
        for entry in committed {
            if changes_roles(entry) {
                let change = ConfChangeV2::decode(entry.data.as_slice())
                    .map_err(|error| raft::Error::ConfChangeError(error.to_string()))?;
                let roles = self.node.apply_conf_change(&change)?;
                self.node.mut_store().set_roles(roles);
                self.resign_if_removed();
            }
        }
        Ok(())
    }
}

impl Committed {
    fn new(member: u64, entry: Entry) -> Self {
        Self {
            index: entry.index,
            term: entry.term,
            request_id: request_id(member, &entry.context),
            command: match entry.entry_type() {
                EntryType::EntryNormal => entry.data,
                _ => Vec::new(),
            },
        }
    }
}

fn changes_roles(entry: &Entry) -> bool {
    entry.entry_type() == EntryType::EntryConfChangeV2
}

/// Whether a message of a follower promises that something was saved. The others may be sent while
/// the disk is busy, so that a slow disk does not look like a lost member.
fn is_promise(message: &Message) -> bool {
    matches!(
        message.msg_type(),
        MessageType::MsgAppendResponse
            | MessageType::MsgRequestVote
            | MessageType::MsgRequestVoteResponse
    )
}

/// The context of an entry: the proposing member and its request ID.
fn context(member: u64, request_id: u64) -> Vec<u8> {
    [member.to_le_bytes(), request_id.to_le_bytes()].concat()
}

fn request_id(member: u64, context: &[u8]) -> Option<u64> {
    let (proposer, request_id) = context.split_first_chunk::<8>()?;
    let ours = u64::from_le_bytes(*proposer) == member;
    ours.then(|| request_id.try_into().ok().map(u64::from_le_bytes))
        .flatten()
}
