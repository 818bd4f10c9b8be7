//! Units: their records, assignments and states.

mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::{Hash, UnitName};

use crate::encoding::{is_default, lenient, lenient_option, millis};
use crate::{Ending, Health, MachineId, Order, OrderResult, Requirements, UnknownFields, Versions};

/// A unit of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unit {
    /// The name of the unit.
    pub name: UnitName,
    /// The hash of its unit file.
    pub hash: Hash,
    /// The state that its operator wants.
    pub desired: DesiredState,
    /// The options of its `[X-Fleet]` section; none while the unit file is missing.
    pub requirements: Option<Arc<Requirements>>,
    /// The set that it belongs to, if `fleetctl apply` created it.
    pub set: Option<Arc<str>>,
    /// Its present and earlier versions; none if the unit was stored without versions.
    pub versions: Option<Arc<Versions>>,
    /// When a client last asked to start the unit although it was launched already, in milliseconds
    /// since the Unix epoch; 0 if never.
    pub start_request: u64,
    /// The latest request to restart, reload or stop the unit.
    pub order: Option<Order>,
    /// What a later release has added to the record.
    pub unknown_fields: UnknownFields,
}

impl Unit {
    /// Whether the unit is global.
    ///
    /// If its unit file is missing, `has_target` decides: only units that are not global have a
    /// target.
    pub fn is_global(&self, has_target: bool) -> bool {
        match &self.requirements {
            Some(requirements) => requirements.global,
            None => !has_target,
        }
    }

    /// Whether the unit is global, or its unit file is missing.
    pub fn may_be_global(&self) -> bool {
        self.requirements
            .as_ref()
            .is_none_or(|requirements| requirements.global)
    }
}

/// The state of a unit in the cluster, which fleet 1.0 calls its job state.
///
/// It does not say whether the unit runs: that is for systemd to say, in [`UnitState::active`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum DesiredState {
    /// Stored in the registry, but assigned to no machine.
    #[default]
    Inactive,
    /// Assigned to a machine and loaded by systemd, but not started.
    Loaded,
    /// Started.
    Launched,
}

impl DesiredState {
    /// The name that fleet 1.0 uses.
    pub fn as_str(self) -> &'static str {
        match self {
            DesiredState::Inactive => "inactive",
            DesiredState::Loaded => "loaded",
            DesiredState::Launched => "launched",
        }
    }
}

impl fmt::Display for DesiredState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A text that is not the name of a state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {0:?} for JobState")]
pub struct DesiredStateError(String);

unitfile::serde_as_text!(DesiredState);

impl FromStr for DesiredState {
    type Err = DesiredStateError;

    fn from_str(text: &str) -> Result<Self, DesiredStateError> {
        match text {
            "inactive" => Ok(DesiredState::Inactive),
            "loaded" => Ok(DesiredState::Loaded),
            "launched" => Ok(DesiredState::Launched),
            _ => Err(DesiredStateError(text.to_owned())),
        }
    }
}

/// The record `unit/<unit>`: a submitted unit. The API writes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitRecord {
    /// The hash of the unit file.
    pub hash: Hash,
    /// The state that the operator wants.
    pub desired: DesiredState,
    /// The set that the unit belongs to, if `fleetctl apply` created it.
    pub set: Option<Arc<str>>,
    /// The present and earlier versions, if they are known.
    pub versions: Option<Arc<Versions>>,
    /// When a client last asked to start the unit although it was launched already, in milliseconds
    /// since the Unix epoch; 0 if never.
    pub start_request: u64,
    /// The latest request to restart, reload or stop the unit.
    pub order: Option<Order>,
    /// What a later release has added to the record.
    pub unknown_fields: UnknownFields,
}

impl UnitRecord {
    /// Creates the record of a unit about which nothing else is known.
    pub fn new(hash: Hash, desired: DesiredState) -> Self {
        UnitRecord {
            hash,
            desired,
            set: None,
            versions: None,
            start_request: 0,
            order: None,
            unknown_fields: UnknownFields::default(),
        }
    }
}

impl From<&Unit> for UnitRecord {
    fn from(unit: &Unit) -> Self {
        UnitRecord {
            hash: unit.hash,
            desired: unit.desired,
            set: unit.set.clone(),
            versions: unit.versions.clone(),
            start_request: unit.start_request,
            order: unit.order,
            unknown_fields: unit.unknown_fields.clone(),
        }
    }
}

/// The record `schedule/<machine>/<unit>`: a machine is to load or start a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The hash of the unit file.
    pub hash: Hash,
    /// The state to bring the unit to. Never [`DesiredState::Inactive`]: an inactive unit has no
    /// assignment.
    pub desired: DesiredState,
    /// The `start_request` of the unit. When it changes, a machine starts the unit if it is down.
    pub start_request: u64,
    /// The latest order for the unit on this machine.
    pub order: Option<Order>,
}

impl Assignment {
    /// Creates an assignment for a unit that no client has asked to start again.
    pub fn new(hash: Hash, desired: DesiredState) -> Self {
        Assignment {
            hash,
            desired,
            start_request: 0,
            order: None,
        }
    }
}

/// The record `state/<unit>/<machine>`: the state of a unit on a machine, as the machine reports
/// it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitState {
    /// The LoadState of systemd, such as `loaded` or `not-found`.
    pub load: String,
    /// The ActiveState of systemd, such as `active` or `failed`.
    pub active: String,
    /// The SubState of systemd, such as `running`.
    pub sub: String,
    /// The hash of the unit file that the machine has.
    pub hash: Hash,
    /// The state to which the agent has brought the unit. It is launched as soon as systemd has
    /// been asked to start it.
    #[serde(rename = "current", with = "lenient", default)]
    pub current_state: DesiredState,
    /// Whether a start job is running and the unit is not active yet, so that the states of systemd
    /// are not final.
    #[serde(default, skip_serializing_if = "is_default")]
    pub starting: bool,
    /// Whether the unit is ready but about to be stopped, so that clients must turn to others
    /// (`StopDelaySec=`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub withdrawn: bool,
    /// Whether the unit's processes stand still, until the machine knows that no other machine has taken
    /// its replicated volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub paused: bool,
    /// Why the agent could not carry out the assignment, in one line; empty if it could.
    #[serde(default)]
    pub problem: String,
    /// How many times in a row the unit has failed or become unhealthy on this machine, without the
    /// restarts by systemd. Only counted for units with `RescheduleAfter=`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failures: u32,
    /// Whether the machine could not write the unit file and cannot write others either, for
    /// example because its disk is full.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unwritable: bool,
    /// Whether the machine could not fetch what the version needs, such as its files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fetch_failed: bool,
    /// The unit file that `problem` is about, if it is not the one that the machine has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rejected_hash: Option<Hash>,
    /// Why the unit has crashed since fleetd last started it, even if systemd has restarted it
    /// since; empty if it has not. Restarts are only observed for [`MAX_SETTLE_TIME`] after the
    /// start.
    ///
    /// [`MAX_SETTLE_TIME`]: crate::rollout::MAX_SETTLE_TIME
    #[serde(default, skip_serializing_if = "is_default")]
    pub crash: String,
    /// Whether that crash was the failure of the start itself.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start_failed: bool,
    /// Since when the unit has its ActiveState, in seconds since the Unix epoch; 0 if that is
    /// unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub since: u64,
    /// How the unit has ended since fleetd last started it. None while the unit is up, and if the
    /// ending is not known.
    #[serde(with = "lenient_option", default, skip_serializing_if = "is_default")]
    pub ending: Option<Ending>,
    /// How often systemd has restarted the unit because of `Restart=` since fleetd last started it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restarts: u32,
    /// Why the machine postpones the unit's next stop, update or address; empty if not. The reason of a
    /// postponed start is in `problem`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wait: String,
    /// The latest [`Assignment::order`] that the machine has carried out.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: OrderResult,
    /// The latest [`Assignment::start_request`] that the machine has handled; 0 if there is none. It
    /// tells a new attempt from an earlier one that ended in the same way.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start_request: u64,
    /// What the health check has found. None if the unit has no check or is down, and if an earlier
    /// release of fleetd reports the state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub health: Option<Health>,
    /// Whether the unit is a launched timer that will never elapse again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub will_not_elapse: bool,
    /// The ports that the machine has chosen for the unit (`Port=NAME:auto`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: crate::requirements::AutoPorts,
}

impl UnitState {
    /// The state of a launched service that runs the version `hash` and has nothing else to report.
    pub fn running(hash: Hash) -> Self {
        UnitState {
            hash,
            load: "loaded".to_owned(),
            active: "active".to_owned(),
            sub: "running".to_owned(),
            current_state: DesiredState::Launched,
            starting: false,
            problem: String::new(),
            failures: 0,
            unwritable: false,
            fetch_failed: false,
            rejected_hash: None,
            crash: String::new(),
            withdrawn: false,
            paused: false,
            start_failed: false,
            health: None,
            will_not_elapse: false,
            ports: Default::default(),
            start_request: 0,
            since: 0,
            ending: None,
            restarts: 0,
            wait: String::new(),
            order: OrderResult::default(),
        }
    }

    /// Whether the start of the unit is postponed, for example until another machine has stopped
    /// it. `problem` then has the reason for the wait, and not a failure.
    pub fn is_waiting_to_start(&self) -> bool {
        self.starting && self.current_state != DesiredState::Launched
    }
}

/// The record `move/<unit>`: the machine that an operator wants a unit on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveRequest {
    /// The machine.
    pub machine: MachineId,
    /// Whether the unit moves even if it is the last ready instance of its service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force: bool,
}

impl From<MachineId> for MoveRequest {
    fn from(machine: MachineId) -> Self {
        let force = false;
        MoveRequest { machine, force }
    }
}

/// The record `ran/<unit>`: the machines on which a unit with conditions has run, in any version.
///
/// The unit stays on such a machine when systemd skips it there. Its own run may be the reason, as
/// with `ConditionPathExists=!/var/lib/db/initialized`, and another machine would repeat that run.
///
/// A drain also notes here where a unit may return if its next machine lacks its program.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RanOn {
    /// The machines.
    pub machines: BTreeSet<MachineId>,
}

/// The record `reschedule/<unit>`: the machines that the unit has left because it failed or was
/// skipped there. The record applies only to the unit file `hash`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reschedule {
    /// The machine that the unit has left last.
    pub machine: MachineId,
    /// The hash of the unit file.
    pub hash: Hash,
    /// The latest attempt on each machine that the unit has left. Earlier versions of fleetd record
    /// none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attempts: BTreeMap<MachineId, FailedAttempt>,
}

/// An attempt to run a unit on a machine that the unit has left again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedAttempt {
    /// When the unit left, since the Unix epoch.
    #[serde(with = "millis")]
    pub at: Duration,
    /// How often the machine has been tried.
    pub count: u32,
    /// The condition that the machine did not meet; empty if the unit failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub condition: String,
}

impl Reschedule {
    /// Whether the unit has left the machine because it failed there.
    pub fn has_failed_on(&self, machine: &MachineId) -> bool {
        match self.attempts.get(machine) {
            Some(attempt) => attempt.condition.is_empty(),
            None => self.machine == *machine,
        }
    }
}

impl FailedAttempt {
    /// The pause after the first attempt. Each further pause is twice as long.
    const FIRST_PAUSE: Duration = Duration::from_secs(60);
    const LONGEST_PAUSE: Duration = Duration::from_secs(3600);

    /// When the machine may be tried again.
    pub fn retry_at(&self) -> Duration {
        let doublings = self.count.saturating_sub(1).min(16);
        let pause = Self::FIRST_PAUSE * (1 << doublings);
        self.at.saturating_add(pause.min(Self::LONGEST_PAUSE))
    }
}
