//! Which members answer through the network.
//!
//! A path is judged by the number of unanswered probes, not by elapsed time. Otherwise a process
//! that was suspended would take all paths for broken.

use std::collections::BTreeMap;
use std::time::Duration;

use model::MachineId;
use model::network::NetworkState;

use crate::Mesh;

/// A path is broken after more than this many unanswered probes. WireGuard repeats a lost handshake
/// after 5 s.
const MAX_UNANSWERED: u32 = 4;

/// The state of the path to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathState {
    /// The member is new, and has not answered yet.
    Untested,
    /// The member has answered lately.
    Working,
    /// The member does not answer.
    Broken,
}

/// The paths from one machine to the others.
#[derive(Debug, Default)]
pub struct Paths(BTreeMap<MachineId, Probes>);

#[derive(Debug, Default)]
struct Probes {
    has_answered: bool,
    unanswered: u32,
}

impl Paths {
    /// The time between two rounds of probes: 50 ms for each other member, and at least 2 s. So a
    /// machine sends at most 20 probes a second.
    pub fn interval(mesh: &Mesh) -> Duration {
        Duration::from_millis(mesh.others.len().max(40) as u64 * 50)
    }

    /// Whether the next round is due, when the previous one is `elapsed` ago. While all members answer, a
    /// larger network skips rounds for up to ten seconds: its probes grow with the square of its machines.
    pub fn is_round_due(&self, mesh: &Mesh, elapsed: Duration) -> bool {
        let has_answered = |id| self.0.get(id).is_some_and(|probes| probes.unanswered == 0);
        // 400 ms for each other member: 2 s with 5 of them, and 10 s with 25 or more
        let rest = Duration::from_millis(mesh.others.len().min(25) as u64 * 400);
        elapsed >= rest || !mesh.others.keys().chain(&mesh.awaited).all(has_answered)
    }

    /// Notes that a probe was sent to each member.
    pub fn probed(&mut self, mesh: &Mesh) {
        self.0
            .retain(|id, _| mesh.others.contains_key(id) || mesh.awaited.contains(id));
        for id in mesh.others.keys().chain(&mesh.awaited) {
            let probes = self.0.entry(id.clone()).or_default();
            probes.unanswered = probes.unanswered.saturating_add(1);
        }
    }

    /// Notes the answer of a member.
    pub fn answered(&mut self, id: &MachineId) {
        self.0.insert(
            id.clone(),
            Probes {
                has_answered: true,
                unanswered: 0,
            },
        );
    }

    /// The state of the path to a member.
    pub fn to(&self, id: &MachineId) -> PathState {
        match self.0.get(id) {
            Some(path) if path.unanswered > MAX_UNANSWERED => PathState::Broken,
            Some(path) if path.has_answered => PathState::Working,
            _ => PathState::Untested,
        }
    }

    /// What the machine registers. `problem` is why it cannot set the network up, or empty.
    pub fn state(&self, mesh: &Mesh, problem: String) -> NetworkState {
        let members = mesh.others.keys().chain(&mesh.awaited);
        let with = |state| members.clone().filter(move |id| self.to(id) == state);
        NetworkState {
            address: mesh.network.active.then_some(mesh.own.address),
            connecting: !mesh.network.active && with(PathState::Untested).next().is_some(),
            unreachable: with(PathState::Broken).cloned().collect(),
            problem,
            closed: mesh.network.is_closed(),
        }
    }
}
