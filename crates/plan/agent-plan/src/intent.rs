//! What a machine must do with its units.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{Assignment, DesiredState, Order};
use unitfile::{Hash, UnitName};

/// What must become of a unit on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Intent {
    /// The unit has this version and is started.
    Run {
        /// The version.
        hash: Hash,
        /// When this number grows, a unit that is down is started again.
        start_request: u64,
    },
    /// The unit has this version. Only a socket, a timer or another unit starts it.
    Load(Hash),
    /// The unit is stopped, and its files are removed.
    Remove,
    /// The schedule neither assigns nor removes the unit. It stays as it is, because the records
    /// may have lost it.
    #[default]
    Keep,
}

impl Intent {
    /// Returns the version that the unit must have.
    pub fn hash(self) -> Option<Hash> {
        match self {
            Intent::Run { hash, .. } | Intent::Load(hash) => Some(hash),
            Intent::Remove | Intent::Keep => None,
        }
    }

    /// Returns the assignment of a unit that must run.
    pub(crate) fn to_run(self, order: Option<Order>) -> Option<Assignment> {
        let Intent::Run {
            hash,
            start_request,
        } = self
        else {
            return None;
        };
        Some(Assignment {
            start_request,
            order,
            ..Assignment::new(hash, DesiredState::Launched)
        })
    }

    /// Returns the assignment of a unit that has one.
    pub(crate) fn assignment(self, order: Option<Order>) -> Option<Assignment> {
        match self {
            Intent::Load(hash) => Some(Assignment::new(hash, DesiredState::Loaded)),
            _ => self.to_run(order),
        }
    }

    pub(crate) fn is_run(self) -> bool {
        matches!(self, Intent::Run { .. })
    }
}

impl From<&Assignment> for Intent {
    fn from(assignment: &Assignment) -> Intent {
        match assignment.desired {
            DesiredState::Launched => Intent::Run {
                hash: assignment.hash,
                start_request: assignment.start_request,
            },
            DesiredState::Loaded | DesiredState::Inactive => Intent::Load(assignment.hash),
        }
    }
}

/// The intents for all units of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Intents {
    /// A unit that is not listed has [`Intent::Keep`].
    pub units: BTreeMap<UnitName, Intent>,
    /// The latest orders to restart, reload or stop units. They may have been carried out.
    pub orders: BTreeMap<UnitName, Order>,
    /// Where the intents come from.
    pub basis: Basis,
}

impl Intents {
    /// The intents of a machine that leaves the cluster.
    pub fn leaving(units: impl Iterator<Item = UnitName>, limits: LeaveLimits) -> Intents {
        Intents {
            units: units.map(|name| (name, Intent::Remove)).collect(),
            orders: BTreeMap::new(),
            basis: Basis::Leaving(limits),
        }
    }

    pub(crate) fn of(&self, name: &UnitName) -> Intent {
        self.units.get(name).copied().unwrap_or_default()
    }
}

/// Where intents come from, which decides how far a machine follows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Basis {
    /// The leader has decided the schedule for the machine's present registration.
    Confirmed,
    /// The machine has just joined, and the leader may have moved its units before. Units start, but
    /// none is stopped, removed or replaced.
    Unconfirmed,
    /// The renewal of the lease is overdue, or the records were restored to an earlier state. The
    /// schedule may belong to another machine with the same ID by now, so nothing changes.
    #[default]
    Outdated,
    /// The machine has booted and cannot reach the cluster. Units start as with `Unconfirmed`, without
    /// a look at other machines. Each step is tried once.
    Alone,
    /// The machine leaves the cluster. Each step is tried once.
    Leaving(LeaveLimits),
}

impl Basis {
    /// Whether the intents come from the schedule, so that failed steps are tried again.
    pub(crate) fn is_schedule(self) -> bool {
        !matches!(self, Basis::Alone | Basis::Leaving(_))
    }
}

/// How long a machine that leaves waits for its units, and what becomes of their files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaveLimits {
    /// For the units to stop. Fenced units take as long as systemd lets them.
    pub stop: Duration,
    /// For other machines to start units with `MoveOrder=start-first`.
    pub handover: Duration,
    /// For running jobs to end by themselves. `WaitForJobSec=` may be shorter.
    pub jobs: Duration,
    /// Whether the unit files stay for the next boot, as on a cluster's only machine. That boot
    /// then needs no space on the disk.
    pub keeps_files: bool,
}

impl LeaveLimits {
    /// The limits if everything has to happen within `time`.
    pub fn within(time: Duration) -> LeaveLimits {
        LeaveLimits {
            stop: time,
            handover: time / 2,
            jobs: time / 2,
            keeps_files: false,
        }
    }

    /// The limits before a shutdown of the machine. Only jobs and fenced units hold it up.
    pub fn before_shutdown() -> LeaveLimits {
        LeaveLimits {
            stop: Duration::from_secs(10),
            handover: Duration::from_secs(5),
            jobs: Duration::MAX,
            keeps_files: false,
        }
    }

    /// The limits before the shutdown of a cluster's last machine. Neither its units nor their
    /// clients have anywhere to go.
    pub fn of_last_machine() -> LeaveLimits {
        LeaveLimits {
            handover: Duration::ZERO,
            ..LeaveLimits::before_shutdown()
        }
    }
}
