//! What the loop does at fixed intervals: raft's ticks, the roles of the members, their health.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use raft::eraftpb::{Message, MessageType};
use tokio::time::Instant;

use super::RaftLoop;
use crate::Error;
use crate::links::View;
use crate::proto::peerpb::{DiskHangs, Health, MemberHealth, peer_message};
use crate::raft_node::Input;
use crate::roles::{self, Candidate, MAX_LAG, RoleChange};

/// The number of heartbeats from one check of the members to the next.
const CHECK_HEARTBEATS: u64 = 3;
/// A member is offline if it has not answered the leader for this time.
const OFFLINE_AFTER: Duration = Duration::from_secs(5);
/// A voter does not keep up if it has not saved, for this time, what the leader had one check before.
const BEHIND_AFTER: Duration = Duration::from_secs(5);
/// A leader is lost if nothing was heard from it for this time, which is ten heartbeats.
const LEADER_SILENT: Duration = Duration::from_secs(2);
/// A member is silent if the leader has not heard from it for this time, which is five heartbeats.
const MEMBER_SILENT: Duration = Duration::from_secs(1);

/// When each member was heard from.
pub(super) struct Upkeep {
    heartbeats: u64,
    /// Whether the next tick must check the members, because their list has changed.
    has_new_members: bool,
    started: Instant,
    last_heard: HashMap<u64, Instant>,
    /// When each member last answered. A member that receives nothing may still be heard.
    last_answer: HashMap<u64, Instant>,
    /// When each member last said that its disk hangs.
    last_hanging: HashMap<u64, Instant>,
    /// Whether this member's disk hung at the previous tick.
    disk_hung: bool,
    /// The last entry at the previous check of the members.
    checked_index: u64,
    /// When each member had all entries of the previous check.
    last_current: HashMap<u64, Instant>,
}

impl Upkeep {
    pub(super) fn new() -> Self {
        Self {
            heartbeats: 0,
            has_new_members: false,
            started: Instant::now(),
            last_heard: HashMap::new(),
            last_answer: HashMap::new(),
            last_hanging: HashMap::new(),
            disk_hung: false,
            checked_index: 0,
            last_current: HashMap::new(),
        }
    }

    /// Forgets what was heard under an earlier leader.
    pub(super) fn begin_leadership(&mut self) {
        self.started = Instant::now();
        self.last_heard.clear();
        self.last_answer.clear();
        self.last_current.clear();
    }

    pub(super) fn heard_from(&mut self, member: u64) {
        self.last_heard.insert(member, Instant::now());
    }

    /// Notes a message if it answers one of the leader.
    pub(super) fn note_answer(&mut self, message: &Message) {
        use MessageType::{MsgAppendResponse, MsgHeartbeatResponse};
        if matches!(message.msg_type(), MsgHeartbeatResponse | MsgAppendResponse) {
            self.last_answer.insert(message.from, Instant::now());
        }
    }

    pub(super) fn note_hanging_disk(&mut self, member: u64) {
        self.last_hanging.insert(member, Instant::now());
    }

    /// Whether the leader is silent. raft itself notices this only on members that vote.
    pub(super) fn is_silent(&self, leader: u64) -> bool {
        let last = self.last_heard.get(&leader);
        last.is_none_or(|last| last.elapsed() > LEADER_SILENT)
    }

    /// When a member last answered. A new leader gives all members time to do so.
    fn last_answer(&self, member: u64) -> Instant {
        *self.last_answer.get(&member).unwrap_or(&self.started)
    }

    fn answers(&self, member: u64) -> bool {
        self.last_answer(member).elapsed() < OFFLINE_AFTER
    }

    fn disk_hangs(&self, member: u64) -> bool {
        let last = self.last_hanging.get(&member);
        last.is_some_and(|last| last.elapsed() < MEMBER_SILENT)
    }

    /// Whether a member saves what the leader sends. A new leader gives all members time to do so.
    fn keeps_up(&self, member: u64) -> bool {
        let last = self.last_current.get(&member).unwrap_or(&self.started);
        last.elapsed() < BEHIND_AFTER
    }
}

impl RaftLoop {
    /// Starts the clock if necessary, and checks the members with the next tick.
    pub(super) fn check_members_soon(&mut self) {
        self.clock.start(Instant::now());
        self.upkeep.has_new_members = true;
    }

    /// The number of next ticks at which nothing needs to be done.
    pub(super) fn idle_ticks(&self) -> u32 {
        let is_busy =
            self.saving.is_some() || !self.unproposed.is_empty() || self.upkeep.has_new_members;
        if is_busy {
            0
        } else {
            self.raft_node.idle_ticks()
        }
    }

    pub(super) fn run_due_ticks(&mut self) -> Result<(), Error> {
        let now = Instant::now();
        if let Some(alarm) = self.clock.alarm().filter(|_| self.raft_node.leads()) {
            self.node.lease_queue().note_wake_up(alarm, now);
        }
        (0..self.clock.take_due(now)).try_for_each(|_| self.tick())
    }

    fn tick(&mut self) -> Result<(), Error> {
        if self.node.members.borrow().len() <= 1 && self.raft_node.is_sole_voter() {
            self.clock.stop();
        }
        self.drive(Input::Tick)?;
        self.report_silent_members();
        self.report_hanging_disk();
        // what is sent together with the heartbeats needs no packets of its own
        let is_at_heartbeat = self.raft_node.is_at_heartbeat();
        if is_at_heartbeat {
            self.upkeep.heartbeats += 1;
            self.reads.note_heartbeat();
            if self.raft_node.leads() {
                self.check_links()?;
            }
        }
        if self.raft_node.leader().is_some() {
            let waiting = std::mem::take(&mut self.unproposed);
            self.propose(waiting)?;
        }
        let is_due = is_at_heartbeat && self.upkeep.heartbeats.is_multiple_of(CHECK_HEARTBEATS);
        if !is_due && !std::mem::take(&mut self.upkeep.has_new_members) {
            return Ok(());
        }
        self.responses.forget_cancelled();
        if self.raft_node.leads() {
            self.check_members()
        } else {
            Ok(())
        }
    }

    /// The voter that should lead after this member.
    pub(super) fn successor(&self) -> Option<u64> {
        let voters = self.working_voters().filter(|_| self.raft_node.leads());
        voters.max_by_key(|id| (self.raft_node.matched(*id), self.upkeep.last_answer(*id)))
    }

    /// The other voters that answer, and whose disks take writes.
    fn working_voters(&self) -> impl Iterator<Item = u64> {
        let (own_id, upkeep) = (self.node.member.identity.member_id, &self.upkeep);
        let voters = self.raft_node.roles().voters.iter().copied();
        voters.filter(move |id| *id != own_id && upkeep.answers(*id) && !upkeep.disk_hangs(*id))
    }

    pub(super) fn link_view(&self) -> View {
        let own_id = self.node.member.identity.member_id;
        let members = self.node.members.borrow();
        let others = members.keys().filter(|id| **id != own_id);
        let successors = self.working_voters().filter(|id| self.upkeep.keeps_up(*id));
        View {
            now: Instant::now(),
            answers: others
                .map(|id| (*id, self.upkeep.last_answer(*id)))
                .collect(),
            successors: successors.collect(),
        }
    }

    /// The name of a member, for the log.
    pub(super) fn name_of(&self, member: u64) -> String {
        let members = self.node.members.borrow();
        members
            .get(&member)
            .map(|it| it.name.clone())
            .unwrap_or_default()
    }

    fn report_hanging_disk(&mut self) {
        let hangs = self.node.disk_hangs();
        match (std::mem::replace(&mut self.upkeep.disk_hung, hangs), hangs) {
            (false, true) => tracing::warn!("the disk of the store hangs: this member is offline"),
            (true, false) => tracing::info!("the disk of the store takes writes again"),
            _ => {}
        }
        if let Some(leader) = self.raft_node.leader().filter(|_| hangs) {
            let message = peer_message::Kind::DiskHangs(DiskHangs {});
            self.outbox.add(leader, message);
        }
    }

    /// Publishes the members that this leader has not heard for `MEMBER_SILENT`. A new leader
    /// includes all that it has not heard yet, so that a failed predecessor is reported at once.
    fn report_silent_members(&self) {
        let (own_id, now) = (self.node.member.identity.member_id, Instant::now());
        let is_silent = |id: u64| {
            let last = self.upkeep.last_heard.get(&id);
            id != own_id && last.is_none_or(|last| now > *last + MEMBER_SILENT)
        };
        let mut names = Vec::new();
        if self.raft_node.leads() {
            let members = self.node.members.borrow();
            let silent = members.values().filter(|member| is_silent(member.id));
            names.extend(silent.map(|member| member.name.clone()));
        }
        if *self.node.silent_members.borrow() != names {
            self.node.silent_members.send_replace(names);
        }
    }

    /// Sends the health of all members to each of them, and changes roles or hands the lead over if
    /// necessary. Only the leader calls it.
    fn check_members(&mut self) -> Result<(), Error> {
        self.note_progress();
        let health = self.health();
        let (own_id, max_voters) = (
            self.node.member.identity.member_id,
            self.node.member.max_voters,
        );
        let members = Arc::clone(&self.node.members.borrow());
        let candidates: Vec<_> = health
            .members
            .iter()
            .map(|member| Candidate {
                id: member.id,
                zone: members.get(&member.id).map_or("", |it| &it.zone),
                is_online: member.online,
                is_current: member.has_copy && member.lag <= MAX_LAG,
            })
            .collect();
        for member in &health.members {
            let message = peer_message::Kind::Health(health.clone());
            self.outbox.add(member.id, message);
        }
        self.node.health.send_replace(health);
        if self.node.disk_hangs() {
            // a leader whose disk hangs cannot apply new roles, so it can only hand over
            return match self.successor().filter(|_| self.node.is_dispensable()) {
                Some(successor) => self.drive(Input::Transfer(successor)),
                None => Ok(()),
            };
        }
        match roles::next_change(own_id, &candidates, self.raft_node.roles(), max_voters) {
            Some(RoleChange::Propose(change)) => self.drive(Input::ChangeRoles(change)),
            Some(RoleChange::Transfer(successor)) => self.drive(Input::Transfer(successor)),
            None => Ok(()),
        }
    }

    /// Notes which members have all entries of the previous check.
    fn note_progress(&mut self) {
        let now = Instant::now();
        let last = self.raft_node.last_index();
        let checked = std::mem::replace(&mut self.upkeep.checked_index, last);
        let members = self.node.members.borrow();
        let current = members
            .keys()
            .filter(|id| self.raft_node.matched(**id) >= checked);
        let current = current.map(|id| (*id, now));
        self.upkeep.last_current.extend(current);
    }

    /// Judges all members. A member that answers still counts as offline if its disk hangs, or if
    /// it votes and does not keep up.
    fn health(&self) -> Health {
        let own_id = self.node.member.identity.member_id;
        let last = self.raft_node.last_index();
        let members = self.node.members.borrow();
        let voters = &self.raft_node.roles().voters;
        let health = members.keys().map(|id| {
            if *id == own_id {
                let disk_hangs = self.node.disk_hangs();
                return MemberHealth {
                    id: *id,
                    online: !disk_hangs,
                    lag: 0,
                    is_behind: disk_hangs,
                    disk_hangs,
                    has_copy: true,
                };
            }
            let (answers, disk_hangs) = (self.upkeep.answers(*id), self.upkeep.disk_hangs(*id));
            let is_slow = voters.contains(id) && !self.upkeep.keeps_up(*id);
            let is_behind = disk_hangs || (answers && is_slow);
            MemberHealth {
                id: *id,
                online: answers && !is_behind,
                lag: last - self.raft_node.matched(*id),
                is_behind,
                disk_hangs,
                has_copy: self.raft_node.matched(*id) > 0,
            }
        });
        Health {
            members: health.collect(),
        }
    }
}
