//! The kinds of faults, and the sequence in which a seed injects them.

use std::fmt;
use std::time::Duration;

use testkit::Rng;

/// A fault. Faults name their machine, so that a seed means the same in every run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    /// The store hangs (SIGSTOP) for longer than leases last.
    StoreFrozen(Duration),
    /// The store is down for longer than leases last.
    StoreKilled(Duration),
    /// A machine loses its network, but not its lease.
    DisconnectedBriefly(String, Duration),
    /// A machine loses its network until its units run elsewhere.
    Disconnected(String),
    /// fleetd receives SIGKILL.
    FleetdKilled(String),
    /// fleetd hangs (SIGSTOP) without losing its lease.
    FleetdFrozenBriefly(String, Duration),
    /// fleetd hangs until the machine's units run elsewhere.
    FleetdFrozen(String),
    /// `systemctl restart fleet.service`
    FleetdRestarted(String),
    /// A machine loses its power and boots again before its lease expires.
    PowerCycled(String),
    /// A machine loses its power until its units run elsewhere.
    PowerLost(String),
    /// A machine shuts down in an orderly way and boots again.
    Rebooted(String),
    /// The disk with one of fleetd's directories is full when the machine receives a unit.
    DiskFull(String, Directory),
    /// The leader's fleetd receives SIGKILL.
    LeaderKilled,
}

/// A directory that fleetd writes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Directory {
    /// The unit files.
    UnitFiles,
    /// fleetd's own records of the unit files that it manages.
    AgentState,
}

impl Directory {
    /// The path on a machine.
    pub(super) fn path(self) -> &'static str {
        match self {
            Directory::UnitFiles => "/etc/systemd/system",
            Directory::AgentState => "/var/lib/fleet/units",
        }
    }
}

impl Fault {
    /// The kind of fault, without machine and duration.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Fault::StoreFrozen(_) => "store frozen",
            Fault::StoreKilled(_) => "store killed",
            Fault::DisconnectedBriefly(..) => "disconnected briefly",
            Fault::Disconnected(_) => "disconnected",
            Fault::FleetdKilled(_) => "fleetd killed",
            Fault::FleetdFrozenBriefly(..) => "fleetd frozen briefly",
            Fault::FleetdFrozen(_) => "fleetd frozen",
            Fault::FleetdRestarted(_) => "fleet.service restarted",
            Fault::PowerCycled(_) => "power cycle",
            Fault::PowerLost(_) => "power loss",
            Fault::Rebooted(_) => "reboot",
            Fault::DiskFull(..) => "disk full",
            Fault::LeaderKilled => "leader killed",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind();
        match self {
            Fault::StoreFrozen(duration) | Fault::StoreKilled(duration) => {
                write!(f, "{kind} for {duration:?}")
            }
            Fault::DisconnectedBriefly(machine, duration)
            | Fault::FleetdFrozenBriefly(machine, duration) => {
                write!(f, "{kind} on {machine} for {duration:?}")
            }
            Fault::DiskFull(machine, directory) => {
                write!(f, "{kind} on {machine}: {}", directory.path())
            }
            Fault::LeaderKilled => f.write_str(kind),
            Fault::Disconnected(machine)
            | Fault::FleetdKilled(machine)
            | Fault::FleetdFrozen(machine)
            | Fault::FleetdRestarted(machine)
            | Fault::PowerCycled(machine)
            | Fault::PowerLost(machine)
            | Fault::Rebooted(machine) => write!(f, "{kind} on {machine}"),
        }
    }
}

/// An endless sequence of faults in rounds: each round has every kind once, in random order.
pub(super) struct FaultSequence {
    rng: Rng,
    machines: u64,
    /// The remaining faults of this round.
    round: Vec<Fault>,
}

impl FaultSequence {
    /// The faults of a seed, for machines `m1` to `m<machines>`.
    pub(super) fn new(seed: u64, machines: usize) -> FaultSequence {
        FaultSequence {
            rng: Rng::new(seed),
            machines: machines as u64,
            round: Vec::new(),
        }
    }

    fn new_round(&mut self) -> Vec<Fault> {
        let directory = if self.rng.one_in(2) {
            Directory::UnitFiles
        } else {
            Directory::AgentState
        };
        let mut round = vec![
            Fault::StoreFrozen(self.beyond_lease()),
            Fault::StoreKilled(self.beyond_lease()),
            Fault::DisconnectedBriefly(self.machine(), self.within_lease()),
            Fault::Disconnected(self.machine()),
            Fault::FleetdKilled(self.machine()),
            Fault::FleetdFrozenBriefly(self.machine(), self.within_lease()),
            Fault::FleetdFrozen(self.machine()),
            Fault::FleetdRestarted(self.machine()),
            Fault::PowerCycled(self.machine()),
            Fault::PowerLost(self.machine()),
            Fault::Rebooted(self.machine()),
            Fault::DiskFull(self.machine(), directory),
            Fault::LeaderKilled,
        ];
        self.rng.shuffle(&mut round);
        round
    }

    fn machine(&mut self) -> String {
        format!("m{}", self.rng.range(1..=self.machines))
    }

    /// A duration after which a lease has certainly expired.
    fn beyond_lease(&mut self) -> Duration {
        super::TTL + self.rng.millis(1_500..=5_000)
    }

    /// A duration that no lease runs out in, even if its next renewal was due.
    fn within_lease(&mut self) -> Duration {
        self.rng.millis(300..=2_000)
    }
}

impl Iterator for FaultSequence {
    type Item = Fault;

    fn next(&mut self) -> Option<Fault> {
        if self.round.is_empty() {
            self.round = self.new_round();
        }
        self.round.pop()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Fault, FaultSequence};

    #[test]
    fn a_seed_gives_one_sequence_with_every_kind_of_fault() {
        let first_round = |seed| FaultSequence::new(seed, 4).take(13).collect::<Vec<_>>();
        assert_eq!(first_round(7), first_round(7));
        assert_ne!(first_round(7), first_round(8));
        let kinds: BTreeSet<_> = first_round(7).iter().map(Fault::kind).collect();
        assert_eq!(kinds.len(), 13);
    }
}
