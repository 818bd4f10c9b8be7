//! What a machine learns about its units.
//!
//! An *earlier agent* is the agent of this machine before a restart of fleetd. The *guard* is the
//! service that stops or pauses units when the lease ends. A *batch* is the file changes that share
//! one reload of systemd. A `run` numbers a unit's periods of activity, so that a late result of a
//! health check is not taken for that of the next period.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::volume::{Access, VolumeName};
use model::{Ending, Health, Status};
use unitfile::{Hash, UnitFile, UnitName};

use crate::claim::Hold;
use crate::failure::Failure;
use crate::inquiry::{Answer, Question};
use crate::phase::Phase;
use crate::version::FileState;

/// Something that has happened, or that was read.
#[derive(Debug)]
pub enum Observation {
    /// An earlier agent has left this unit.
    Found(UnitName, Found),
    /// Something has happened to a unit.
    Unit(UnitName, UnitEvent),
    /// The cluster's records were read.
    Answered(UnitName, Question, Answer),
    /// The status of an [awaited dependency](crate::Machine::awaited_dependencies).
    Dependency(UnitName, Status),
    /// systemd was reloaded, as after the installation of a package.
    Reloaded,
    /// The guard stops a fenced unit or has stopped it, because the machine's lease had expired.
    LeaseExpired(UnitName),
    /// The units whose processes the guard has paused.
    Paused(BTreeSet<UnitName>),
    /// The claims of this machine, by their names.
    Claims(BTreeMap<UnitName, Hold>),
    /// The machine has acquired this claim, or could not.
    Acquired(UnitName, Result<(), Failure>),
    /// The machine has released this claim.
    Released(UnitName),
    /// The other machine has released this claim.
    Unclaimed(UnitName),
    /// What the units of each managed volume may do. A volume that is not listed is not examined yet.
    Volumes(BTreeMap<VolumeName, Access>),
}

/// A unit as a new agent finds it on the disk.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Found {
    /// Its files.
    pub file: FileState,
    /// How far an earlier agent has taken it since the machine booted.
    pub phase: Phase,
    /// How its run ended, if it is down and an earlier agent has noted that.
    pub ending: Option<Ending>,
    /// Whether it may still run with its previous file, because a restart was interrupted.
    pub is_outdated: bool,
    /// The latest request to start it that was handled, if that is known.
    pub start_request: Option<u64>,
    /// The serial number of the latest order that was carried out, if that is known.
    pub order: Option<u64>,
    /// What its health check had found last.
    pub health: Option<Health>,
}

/// Something that has happened to a unit, or the result of an [`Action`](crate::Action).
#[derive(Debug)]
pub enum UnitEvent {
    /// systemd has reported its status.
    Read(Reading),
    /// systemd has restarted it this often since its latest start.
    Restarts(u32),
    /// The unit file of the version that was to be prepared.
    Prepared(Result<Arc<UnitFile>, Failure>),
    /// How far the fetch of this version is, in a line for people.
    Fetching(Hash, String),
    /// The machine has all that this version needs, or could not get it.
    Fetched(Hash, Result<(), Failure>),
    /// It is down and has this status, or could not be stopped.
    Stopped(Result<Status, Failure>),
    /// Its actions in a batch have ended.
    Changed(FileChange, Outcome),
    /// systemd has accepted or refused its start.
    StartQueued(Result<(), Failure>),
    /// Its start has ended.
    StartEnded(StartResult),
    /// Its `ExecReload=` has succeeded, or has failed for this reason.
    ReloadEnded(Result<(), String>),
    /// Its main process has crashed, and its start lasts until `ExecStartPost=` has ended.
    CrashedWhileStarting,
    /// A [`Check`](crate::Check) has ended.
    Checked {
        /// The run that was checked.
        run: u64,
        /// The output of a check that has failed, in one line.
        result: Result<(), String>,
    },
    /// The check of this run passes with this redirect; it is empty if the redirects have ended.
    Redirected(u64, String),
    /// A `NameCheck=` has its first result, or another one than before.
    NameChecked {
        /// The run that was checked.
        run: u64,
        /// The name that the check gives.
        name: String,
        /// The result.
        has_passed: bool,
    },
    /// Checks have passed after a success, and were not reported one by one.
    Passed {
        /// The run that was checked.
        run: u64,
        /// How many checks have passed.
        count: u64,
    },
    /// systemd has accepted or refused the restart of the unhealthy unit. Its status tells the rest.
    RestartQueued,
    /// Another program has one of its automatic ports, while systemd waits to restart it.
    PortTaken,
    /// The reason of its first crash since its start.
    CrashExplained(String),
}

/// The status of a unit, with the details that the machine has asked for.
#[derive(Debug, Clone)]
pub struct Reading {
    /// The status.
    pub status: Status,
    /// The Unix time at which the state began; see [`needs_state_time`](crate::Machine::needs_state_time).
    pub since: Option<Duration>,
    /// How the run ended; see [`needs_ending`](crate::Machine::needs_ending).
    pub ending: Option<Ending>,
}

impl From<Status> for Reading {
    fn from(status: Status) -> Reading {
        Reading {
            status,
            since: None,
            ending: None,
        }
    }
}

/// What a batch has done to the files of a unit.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum FileChange {
    /// The files are as before.
    #[default]
    Unchanged,
    /// The version is in place.
    Written {
        /// Why its `[Install]` links could not be created. The unit can run without them.
        install_problem: Option<String>,
    },
    /// A write has failed half-way, or the file is missing.
    Uncertain,
    /// All files are gone.
    Removed,
}

/// How the actions of a unit in a batch have ended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Outcome {
    /// All have succeeded.
    #[default]
    Done,
    /// The job needs no start: it has succeeded before a move or a reboot.
    FinishedEarlier,
    /// One has not succeeded.
    Failed(Failure),
}

/// How the start of a unit has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartResult {
    /// The unit has started.
    Succeeded,
    /// The unit has failed, for this reason.
    Failed(String),
    /// The start was canceled or skipped, or its result was lost. The status tells the rest.
    Inconclusive,
}
