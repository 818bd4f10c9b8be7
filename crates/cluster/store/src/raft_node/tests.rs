//! A node alone, and nodes that exchange messages.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use raft::eraftpb::{ConfChangeSingle, ConfChangeType};

use super::*;
use crate::log::log_start;

/// A node with its disk, and everything that it has committed.
struct Member {
    raft_node: RaftNode,
    disk: InitialState,
    committed: Vec<Committed>,
    /// Whether writes complete.
    is_disk_busy: bool,
}

impl Member {
    fn start(id: u64, disk: InitialState) -> Self {
        Self {
            raft_node: RaftNode::recover(id, disk.clone(), 10_000).unwrap(),
            disk,
            committed: Vec::new(),
            is_disk_busy: false,
        }
    }

    /// Starts the only voter.
    fn lead(disk: InitialState) -> Self {
        let mut member = Self::start(7, disk);
        member.step(Input::Campaign);
        assert!(member.raft_node.leads());
        member
    }

    /// Processes an input, saves, and returns the messages to send.
    fn step(&mut self, input: Input) -> Vec<Message> {
        let mut messages = self.process(input);
        for message in &mut messages {
            if message.msg_type() == MessageType::MsgSnapshot {
                message.set_snapshot(self.raft_node.snapshot());
            }
        }
        messages
    }

    fn process(&mut self, input: Input) -> Vec<Message> {
        let mut output = self.raft_node.step(input).unwrap();
        let mut messages = Vec::new();
        loop {
            messages.append(&mut output.messages);
            if let Some(snapshot) = output.snapshot.take() {
                self.disk.applied = snapshot.get_metadata().index;
                self.disk.roles = snapshot.get_metadata().get_conf_state().clone();
            }
            self.committed.append(&mut output.committed);
            if self.is_disk_busy || self.raft_node.saving.is_some() {
                return messages;
            }
            let Some(save) = self.raft_node.next_save() else {
                return messages;
            };
            self.save(&save);
            messages.extend(save.messages);
            output = self.raft_node.step(Input::Saved).unwrap();
        }
    }

    fn save(&mut self, save: &Save) {
        if let Some(snapshot) = &save.snapshot {
            self.disk.entries = vec![log_start(snapshot)];
        }
        if let Some(first) = save.entries.first() {
            self.disk.entries.retain(|entry| entry.index < first.index);
        }
        self.disk.entries.extend(save.entries.clone());
        if let Some(hard_state) = &save.hard_state {
            self.disk.hard_state = hard_state.clone();
        }
    }

    fn commands(&self) -> Vec<String> {
        let commands = self.committed.iter().map(|entry| &entry.command);
        let commands = commands.filter(|command| !command.is_empty());
        commands
            .map(|command| String::from_utf8(command.clone()).unwrap())
            .collect()
    }
}

/// Members that deliver all messages at once.
struct Cluster(BTreeMap<u64, Member>);

impl Cluster {
    /// Members 1 to `count`, of which the first one has started the cluster.
    fn new(count: u64) -> Self {
        let mut members = BTreeMap::from([(1, Member::start(1, InitialState::genesis(1)))]);
        for id in 2..=count {
            members.insert(id, Member::start(id, InitialState::default()));
        }
        let mut cluster = Self(members);
        cluster.step(1, Input::Campaign);
        let add = |kind, id| {
            let mut change = ConfChangeSingle {
                node_id: id,
                ..Default::default()
            };
            change.set_change_type(kind);
            change
        };
        for kind in [ConfChangeType::AddLearnerNode, ConfChangeType::AddNode] {
            let changes = (2..=count).map(|id| add(kind, id)).collect();
            let change = ConfChangeV2 {
                changes,
                ..Default::default()
            };
            cluster.step(1, Input::ChangeRoles(change));
            cluster.tick(10);
        }
        cluster
    }

    fn step(&mut self, member: u64, input: Input) {
        let mut messages = self.0.get_mut(&member).unwrap().step(input);
        while let Some(message) = messages.pop() {
            if let Some(member) = self.0.get_mut(&message.to) {
                messages.extend(member.step(Input::Receive(Box::new(message))));
            }
        }
    }

    fn tick(&mut self, count: usize) {
        for _ in 0..count {
            let ids: Vec<u64> = self.0.keys().copied().collect();
            ids.into_iter().for_each(|id| self.step(id, Input::Tick));
        }
    }

    fn leader(&self) -> Option<u64> {
        let mut leaders = self.0.iter().filter(|(_, member)| member.raft_node.leads());
        leaders.next().map(|(id, _)| *id)
    }
}

fn propose(request_id: u64) -> Input {
    Input::Propose(vec![Proposal {
        request_id,
        command: request_id.to_string().into_bytes(),
    }])
}

#[test]
fn nothing_is_committed_before_it_is_saved() {
    let mut member = Member::lead(InitialState::genesis(7));
    member.is_disk_busy = true;
    member.step(propose(1));
    assert_eq!(member.commands(), Vec::<String>::new());
    member.is_disk_busy = false;
    member.step(Input::Tick);
    assert_eq!(member.commands(), ["1"]);
    assert_eq!(member.committed.last().unwrap().request_id, Some(1));
}

#[test]
fn saved_entries_are_committed_again_after_a_restart() {
    let mut member = Member::lead(InitialState::genesis(7));
    member.step(propose(1));
    let term = member.raft_node.term();
    let member = Member::lead(member.disk);
    assert_eq!(member.commands(), ["1"]);
    assert!(member.raft_node.term() > term, "each start is a new term");
}

#[test]
fn a_restart_needs_only_the_entries_after_the_checkpoint() {
    let mut member = Member::lead(InitialState::genesis(7));
    (0..100).for_each(|request_id| drop(member.step(propose(request_id))));
    let mut disk = member.disk;
    disk.applied = member.committed.last().unwrap().index - 10;
    let checkpoint = disk.applied;
    disk.entries.retain(|entry| entry.index >= checkpoint);
    let mut member = Member::lead(disk);
    assert_eq!(member.committed[0].index, checkpoint + 1);
    assert_eq!(member.commands().len(), 10);
    member.step(propose(100));
    assert_eq!(member.commands().last().unwrap(), "100");
}

#[test]
fn request_ids_of_other_members_are_ignored() {
    assert_eq!(request_id(7, &context(7, 3)), Some(3));
    assert_eq!(request_id(8, &context(7, 3)), None);
    assert_eq!(request_id(8, b"short"), None);
}

#[test]
fn new_members_receive_a_snapshot_and_then_every_entry() {
    let mut cluster = Cluster::new(3);
    for (id, member) in &cluster.0 {
        assert_eq!(member.raft_node.roles().voters.len(), 3, "member {id}");
    }
    cluster.step(1, propose(1));
    cluster.step(2, propose(2));
    cluster.tick(3);
    assert!(
        cluster
            .0
            .values()
            .all(|member| member.commands() == ["1", "2"])
    );
}

#[test]
fn another_member_leads_after_the_leader_is_lost() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.leader(), Some(1));
    cluster.0.remove(&1);
    cluster.tick(40);
    let leader = cluster.leader().unwrap();
    cluster.step(leader, propose(5));
    cluster.tick(3);
    assert!(cluster.0.values().all(|member| member.commands() == ["5"]));
}

#[test]
fn a_busy_disk_delays_promises_but_no_heartbeats() {
    let mut cluster = Cluster::new(3);
    cluster.0.get_mut(&2).unwrap().is_disk_busy = true;
    cluster.0.get_mut(&3).unwrap().is_disk_busy = true;
    cluster.step(1, propose(1));
    cluster.tick(40);
    assert_eq!(cluster.leader(), Some(1), "no other member has campaigned");
    assert!(
        cluster.0[&1].commands().is_empty(),
        "nobody else has saved it"
    );
    cluster.0.get_mut(&2).unwrap().is_disk_busy = false;
    cluster.tick(3);
    assert_eq!(cluster.0[&1].commands(), ["1"]);
}

#[test]
fn a_restarted_member_does_not_decide_with_the_previous_voters() {
    let mut cluster = Cluster::new(3);
    cluster.step(1, propose(1));
    // the disk of the first member still has the roles of its last checkpoint, when it was alone
    let disk = cluster.0[&1].disk.clone();
    assert_eq!(disk.roles.voters, [1]);
    let mut member = Member::start(1, disk);
    member.step(Input::Saved);
    assert_eq!(member.raft_node.roles().voters.len(), 3);
    assert!(!member.raft_node.is_sole_voter());
}

#[test]
fn a_restored_directory_is_recognized() {
    let mut cluster = Cluster::new(3);
    let copy = cluster.0[&2].disk.clone();
    (0..5).for_each(|request_id| cluster.step(1, propose(request_id)));
    cluster.tick(3);
    cluster.0.insert(2, Member::start(2, copy));
    let mut heartbeat = Message {
        to: 2,
        from: 1,
        term: cluster.0[&1].raft_node.term(),
        commit: cluster.0[&1].raft_node.last_index(),
        ..Default::default()
    };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    let error = cluster.0[&2].raft_node.check(&heartbeat).unwrap_err();
    assert!(matches!(error, Error::Restored { .. }), "{error}");
}

#[test]
fn a_restored_leader_is_recognized_by_what_a_stand_by_has() {
    let mut cluster = Cluster::new(3);
    let copy = cluster.0[&1].disk.clone();
    (0..5).for_each(|request_id| cluster.step(1, propose(request_id)));
    cluster.tick(3);
    let mut restored = Member::start(1, copy);
    restored.raft_node.node.raft.become_candidate();
    restored.raft_node.node.raft.become_leader();
    let mut response = Message {
        to: 1,
        from: 2,
        term: restored.raft_node.term(),
        commit: cluster.0[&2].raft_node.last_index(),
        ..Default::default()
    };
    response.set_msg_type(MessageType::MsgAppendResponse);
    let error = restored.raft_node.check(&response).unwrap_err();
    assert!(matches!(error, Error::Restored { .. }), "{error}");
}

#[test]
fn a_read_is_confirmed_by_most_voters() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.0.get_mut(&1).unwrap();
    let output = leader
        .raft_node
        .step(Input::ReadIndex(b"read".to_vec()))
        .unwrap();
    assert_eq!(output.reads, []);
    let heartbeat = output
        .messages
        .into_iter()
        .find(|message| message.to == 3)
        .unwrap();
    let answers = cluster
        .0
        .get_mut(&3)
        .unwrap()
        .step(Input::Receive(Box::new(heartbeat)));
    let answer = answers.into_iter().next().unwrap();
    let leader = cluster.0.get_mut(&1).unwrap();
    let output = leader
        .raft_node
        .step(Input::Receive(Box::new(answer)))
        .unwrap();
    assert_eq!(output.reads.len(), 1);
}
