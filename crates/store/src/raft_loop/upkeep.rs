//! What the loop does at fixed intervals: raft's clock, the roles of the members, their health.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::RaftLoop;
use crate::Error;
use crate::proto::peerpb::{Health, MemberHealth, peer_message};
use crate::raft_node::Input;
use crate::roles::{self, Candidate, MAX_LAG, RoleChange};

/// The unit of raft's timeouts.
const TICK: Duration = Duration::from_millis(100);
/// The number of ticks between two checks of the members.
const CHECK_TICKS: u64 = 5;
/// A member is offline if the leader has not heard from it for this time.
const OFFLINE_AFTER: Duration = Duration::from_secs(5);
/// A voter does not keep up if it has not saved, for this time, what the leader had one check before.
/// Its disk is full or too slow.
const BEHIND_AFTER: Duration = Duration::from_secs(5);
/// A leader is lost if nothing was heard from it for this time, which is ten heartbeats.
const LEADER_SILENT: Duration = Duration::from_secs(2);
/// A member is silent if the leader has not heard from it for this time, which is five heartbeats.
const MEMBER_SILENT: Duration = Duration::from_secs(1);

/// The clock, and when each member was heard from.
pub(super) struct Upkeep {
    next_tick: Option<Instant>,
    ticks: u64,
    /// Whether the next tick must check the members, because their list has changed.
    has_new_members: bool,
    started: Instant,
    last_heard: HashMap<u64, Instant>,
    /// The last entry at the previous check of the members.
    checked_index: u64,
    /// When each member had all entries of the previous check.
    last_current: HashMap<u64, Instant>,
}

impl Upkeep {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            next_tick: Some(now),
            ticks: 0,
            has_new_members: false,
            started: now,
            last_heard: HashMap::new(),
            checked_index: 0,
            last_current: HashMap::new(),
        }
    }

    /// When the next tick is due; `None` if this is the only member.
    pub(super) fn next_tick(&self) -> Option<Instant> {
        self.next_tick
    }

    /// Starts the clock if necessary, and checks the members with the next tick.
    pub(super) fn members_changed(&mut self) {
        self.next_tick.get_or_insert_with(Instant::now);
        self.has_new_members = true;
    }

    /// Forgets what was heard under an earlier leader.
    pub(super) fn begin_leadership(&mut self) {
        self.started = Instant::now();
        self.last_heard.clear();
        self.last_current.clear();
    }

    pub(super) fn heard_from(&mut self, member: u64) {
        self.last_heard.insert(member, Instant::now());
    }

    /// Whether the leader is silent. raft itself notices this only on members that vote.
    pub(super) fn is_silent(&self, leader: u64) -> bool {
        let last = self.last_heard.get(&leader);
        last.is_none_or(|last| last.elapsed() > LEADER_SILENT)
    }

    /// Whether a member was heard from lately. A new leader gives all members time to report.
    fn is_online(&self, member: u64) -> bool {
        let last = self.last_heard.get(&member).unwrap_or(&self.started);
        last.elapsed() < OFFLINE_AFTER
    }

    /// Whether a member saves what the leader sends. A new leader gives all members time to do so.
    fn keeps_up(&self, member: u64) -> bool {
        let last = self.last_current.get(&member).unwrap_or(&self.started);
        last.elapsed() < BEHIND_AFTER
    }
}

impl RaftLoop {
    pub(super) fn tick(&mut self) -> Result<(), Error> {
        if let Some(due) = self.upkeep.next_tick.filter(|_| self.raft_node.leads()) {
            self.node.lease_queue().note_wake_up(due, Instant::now());
        }
        let has_others = self.node.members.borrow().len() > 1 || !self.raft_node.is_sole_voter();
        self.upkeep.next_tick = has_others.then(|| Instant::now() + TICK);
        self.upkeep.ticks += 1;
        self.drive(Input::Tick)?;
        self.report_silent_members();
        if self.raft_node.leader().is_some() {
            let waiting = std::mem::take(&mut self.unproposed);
            self.propose(waiting)?;
        }
        let is_due = self.upkeep.ticks.is_multiple_of(CHECK_TICKS);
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
        let own_id = self.node.member.identity.member_id;
        let voters = self.raft_node.roles().voters.iter().copied();
        let online = voters.filter(|id| *id != own_id && self.upkeep.is_online(*id));
        if self.raft_node.leads() {
            online.max_by_key(|id| self.raft_node.matched(*id))
        } else {
            None
        }
    }

    /// A new leader reports all members that have not answered yet: its predecessor is among them.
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

    fn check_members(&mut self) -> Result<(), Error> {
        self.note_progress();
        let health = self.health();
        let (own_id, max_voters) = (
            self.node.member.identity.member_id,
            self.node.member.max_voters,
        );
        let candidates: Vec<_> = health
            .members
            .iter()
            .map(|member| Candidate {
                id: member.id,
                is_online: member.online,
                is_current: member.lag <= MAX_LAG && self.raft_node.matched(member.id) > 0,
            })
            .collect();
        for member in &health.members {
            let message = peer_message::Kind::Health(health.clone());
            self.node.peers.send(member.id, vec![message]);
        }
        self.node.health.send_replace(health);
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

    fn health(&self) -> Health {
        let own_id = self.node.member.identity.member_id;
        let last = self.raft_node.last_index();
        let members = self.node.members.borrow();
        let voters = &self.raft_node.roles().voters;
        let health = members.keys().map(|id| {
            if *id == own_id {
                return MemberHealth {
                    id: *id,
                    online: true,
                    ..Default::default()
                };
            }
            let is_heard = self.upkeep.is_online(*id);
            let is_behind = is_heard && voters.contains(id) && !self.upkeep.keeps_up(*id);
            MemberHealth {
                id: *id,
                online: is_heard && !is_behind,
                lag: last - self.raft_node.matched(*id),
                is_behind,
            }
        });
        Health {
            members: health.collect(),
        }
    }
}
