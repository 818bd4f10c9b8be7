//! The kinds of faults.

use std::fmt;
use std::time::Duration;

use model::MachineId;
use testkit::Rng;

/// A fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    /// The affected machine. Faults of the store and the clock ignore it.
    pub(crate) machine: MachineId,
}

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    /// The machine is disconnected from the store.
    Disconnect,
    /// The machine's requests do not reach the store.
    BlockRequests,
    /// The store executes the machine's requests, but its responses do not arrive.
    BlockResponses,
    /// The machine's network is slow.
    SlowNetwork,
    /// The machine's connections break at random, also during requests.
    FlakyNetwork,
    /// All connections of the machine break once.
    ResetConnections,
    /// fleetd and its lease service are killed (SIGKILL).
    KillFleetd,
    /// fleetd is down, and its lease service takes its place.
    RestartFleetd,
    /// The agent hangs at one of its next calls to systemd, and fleetd is killed later.
    InterruptFleetd,
    /// fleetd is stopped and hands its units over.
    StopFleetd,
    /// fleetd is suspended (SIGSTOP).
    FreezeFleetd,
    /// The machine loses its power.
    PowerLoss,
    /// systemd does not answer over D-Bus, and its signals are lost.
    SystemdUnreachable,
    /// The machine's metadata changes.
    ChangeMetadata,
    /// The machine gets another address, which breaks its connections.
    ChangeAddress,
    /// All machines are disconnected from the store.
    DisconnectStore,
    /// The store is killed and restarted with its log.
    KillStore,
    /// The store is compacted at its latest revision.
    CompactStore,
    /// The leader's record is deleted.
    DeposeLeader,
    /// All wall clocks are set one hour forward or back.
    SetClock,
}

const KINDS: [FaultKind; 20] = [
    FaultKind::Disconnect,
    FaultKind::BlockRequests,
    FaultKind::BlockResponses,
    FaultKind::SlowNetwork,
    FaultKind::FlakyNetwork,
    FaultKind::ResetConnections,
    FaultKind::KillFleetd,
    FaultKind::RestartFleetd,
    FaultKind::InterruptFleetd,
    FaultKind::StopFleetd,
    FaultKind::FreezeFleetd,
    FaultKind::PowerLoss,
    FaultKind::SystemdUnreachable,
    FaultKind::ChangeMetadata,
    FaultKind::ChangeAddress,
    FaultKind::DisconnectStore,
    FaultKind::KillStore,
    FaultKind::CompactStore,
    FaultKind::DeposeLeader,
    FaultKind::SetClock,
];

impl FaultKind {
    /// The name in traces and statistics.
    pub(crate) fn name(self) -> String {
        format!("{self:?}")
    }

    fn affects_one_machine(self) -> bool {
        !matches!(
            self,
            FaultKind::DisconnectStore
                | FaultKind::KillStore
                | FaultKind::CompactStore
                | FaultKind::DeposeLeader
                | FaultKind::SetClock
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind.affects_one_machine() {
            write!(f, "{:?} on {}", self.kind, self.machine)
        } else {
            write!(f, "{:?}", self.kind)
        }
    }
}

impl Fault {
    /// Chooses a kind and a machine. In a third of all cases the machine is the leader.
    pub(crate) fn random(
        rng: &mut Rng,
        machines: &[MachineId],
        leader: Option<&MachineId>,
    ) -> Option<Fault> {
        let kind = rng.pick(&KINDS);
        let machine = match leader.filter(|_| rng.percent(33)) {
            Some(leader) => leader.clone(),
            None => rng.choose(machines)?,
        };
        Some(Fault { kind, machine })
    }

    /// Returns the duration of a fault: less than two seconds, about the length of a lease, or
    /// longer.
    pub(crate) fn random_duration(rng: &mut Rng) -> Duration {
        match rng.range(0..=9) {
            0..=2 => rng.millis(0..=2_000),
            3..=6 => rng.millis(2_000..=30_000),
            _ => rng.millis(30_000..=150_000),
        }
    }

    /// Whether the fault keeps a machine from working.
    pub(crate) fn disturbs(&self, machine: &MachineId) -> bool {
        match self.kind {
            FaultKind::CompactStore
            | FaultKind::DeposeLeader
            | FaultKind::SetClock
            | FaultKind::ChangeMetadata => false,
            FaultKind::DisconnectStore | FaultKind::KillStore => true,
            _ => self.machine == *machine,
        }
    }
}
