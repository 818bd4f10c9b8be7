//! What a machine does next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::Assignment;
use unitfile::{Hash, UnitName};

use crate::claim::Claim;
use crate::inquiry::Question;
use crate::version::Version;
use crate::wait::Wait;

/// The actions to take now, and the reasons why others are postponed.
#[derive(Debug, Default)]
pub struct Plan {
    /// The actions of one unit are carried out in this order, and a failure cancels the rest. Those
    /// of different units may run at the same time. For `Acquire` and `Release`, the name is that
    /// of the claim.
    pub actions: Vec<(UnitName, Action)>,
    /// The units that wait.
    pub waits: BTreeMap<UnitName, Wait>,
    /// When to plan again, even without an observation.
    pub wake_at: Option<Duration>,
    /// Whether the machine has come as far as it can with these intents.
    pub is_final: bool,
}

impl Plan {
    /// Whether a time has come. If not, the next plan is made then.
    pub(crate) fn has_come(&mut self, time: Duration, now: Duration) -> bool {
        if time > now {
            self.wake_at = Some(self.wake_at.map_or(time, |known| known.min(time)));
        }
        time <= now
    }
}

/// Something to do with a unit. A name such as `Prepared` in a variant's comment is the
/// [`UnitEvent`](crate::UnitEvent) or the observation that reports its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Read the unit file of a version, while the present one still runs. `Prepared`.
    Prepare(Hash),
    /// Get all else that the version needs, such as its files, while the present one still runs.
    /// `Fetched`. This may take long, and is abandoned when the version is no longer the unit's
    /// [next](crate::Machine::next_version).
    Fetch(Arc<Version>),
    /// Read the cluster's records. `Answered`.
    Ask(Question),
    /// Stop the unit and wait until it is down. `Stopped`.
    Stop {
        /// Whether its socket or path unit may start it again at once.
        may_return: bool,
    },
    /// Remove the unit's files and links. `Changed`, as for the following actions up to `Resume`: all
    /// of them are one batch, with one reload of systemd at most.
    RemoveFile {
        /// Whether units that stay on the machine refer to this template.
        is_referenced: bool,
    },
    /// Write the unit's files and create its links.
    WriteFile(Arc<Version>),
    /// Let the unit count as started although its files are replaced.
    KeepRunning {
        /// Whether it must read them with `ExecReload=`. If fleetd restarts before that, it
        /// restarts the unit instead.
        must_reload: bool,
    },
    /// Make sure that the unit's file is still there.
    CheckFile,
    /// Claim the fenced unit under this assignment, and bind it to the machine's lease.
    Claim(Claim, Assignment),
    /// Reload systemd, which may not have noticed the unit's files.
    Reload,
    /// Restart the unit if it is up; reset it if it has failed.
    Restart,
    /// Remove systemd's record of when the timer last elapsed, with which it would skip its first
    /// run.
    RemoveStamp,
    /// Read how far the job or timer has come on other machines.
    Resume(Arc<Version>, Assignment),
    /// Start the unit. `StartQueued`, and later `StartEnded`.
    Start,
    /// Run the unit's `ExecReload=`. `ReloadEnded`.
    ReloadUnit,
    /// Restart the unit if it is up, without a change of its files. `RestartQueued`.
    RestartUnhealthy,
    /// Search the journal for the reason of a crash since this Unix time. `CrashExplained`.
    ExplainCrash(Duration),
    /// Acquire the claim with this name for a unit that runs or starts, and has this assignment.
    /// [`Acquired`](crate::Observation::Acquired).
    Acquire(Claim, Option<Assignment>),
    /// Give up what the claim protects, such as the address, and then the claim.
    /// [`Released`](crate::Observation::Released).
    Release,
    /// Write a note to the disk, for the time after a restart of fleetd.
    Note(Note),
}

/// What an agent notes about a unit, so that a restart of the agent changes no outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Note {
    /// The unit counts as started.
    Launched,
    /// The unit does not count as started.
    NotLaunched,
    /// This request to start the unit was handled.
    StartRequest(u64),
    /// The order with this serial number was carried out.
    Order(u64),
    /// The unit needs no restart to read its files.
    UpToDate,
    /// The unit has the health in its present [report](crate::Machine::report).
    Health,
}
