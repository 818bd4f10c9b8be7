//! Submitting, watching and moving units.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::Extensible;
use crate::v1;
use model::activity::{ActiveState, Activity, Observation};
use model::failed_checks::FailedChecks;
use model::{DesiredState, HealthStatus};

/// Units to create, to replace, or to bring to a desired state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PutUnits {
    /// The units, each as in a `PUT` request of API v1.
    pub units: Vec<v1::Unit>,
    /// The set that the units are to belong to: the one that `fleetctl apply` creates them from. If
    /// empty, they keep their sets.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub set: String,
    /// Whether to update running units in a rollout: a few at a time, with a rollback if a unit
    /// fails.
    #[serde(skip_serializing_if = "Not::not")]
    pub rollout: bool,
    /// Whether launched units are started again on machines where they are down.
    #[serde(skip_serializing_if = "Not::not")]
    pub start: bool,
}

/// A unit without its unit file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct UnitSummary {
    /// The name of the unit.
    pub name: String,
    /// The hash of the unit file.
    pub hash: String,
    /// The hash of the unit file that the unit is about to get in a rollout; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_hash: String,
    /// The state that the operator wants.
    pub desired_state: Extensible<DesiredState>,
    /// The machine to which the unit is scheduled; empty for a global unit.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// Whether the unit is global.
    #[serde(skip_serializing_if = "Not::not")]
    pub global: bool,
    /// Whether a machine reports the unit as failed.
    #[serde(skip_serializing_if = "Not::not")]
    pub failed: bool,
    /// Whether a machine should run the unit, and does not although it could: the unit has failed,
    /// was stopped, has exited, is unhealthy, is being restarted after a crash, or still has its previous
    /// file because of a problem.
    #[serde(skip_serializing_if = "Not::not")]
    pub down: bool,
    /// Whether a machine runs the unit.
    #[serde(skip_serializing_if = "Not::not")]
    pub running: bool,
    /// The set that the unit belongs to; empty if `fleetctl apply` has not created it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub set: String,
    /// The addresses that follow the unit (`Address=`), such as `10.0.0.50/24`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

impl UnitSummary {
    /// Whether the unit needs a machine and has none.
    pub fn is_pending(&self) -> bool {
        self.desired_state != DesiredState::Inactive && !self.global && self.machine_id.is_empty()
    }
}

/// The results of a [`PutUnits`] request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutResults {
    /// One result for each unit, in the order of the request.
    pub results: Vec<PutResult>,
}

/// The result for one unit of a [`PutUnits`] request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutResult {
    /// The name of the unit.
    pub name: String,
    /// The HTTP status that the `PUT` request of API v1 would have: 201, 204 or an error. 202 if the
    /// unit is part of a rollout.
    pub code: u16,
    /// The error message; empty on success.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The ID of the rollout that updates the unit; empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rollout: String,
}

/// The units to watch.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WatchUnits {
    /// The names of the units.
    pub units: Vec<String>,
}

/// The desired and actual state of a unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct UnitStatus {
    /// The name of the unit.
    pub name: String,
    /// Whether the unit exists.
    pub exists: bool,
    /// The hash of the unit file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hash: String,
    /// The hash of the unit file that an unfinished rollout is going to give to the unit. Empty if
    /// there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_hash: String,
    /// Whether the unit is global.
    pub global: bool,
    /// Whether the unit ends by itself (`Type=oneshot`). systemd calls it activating while it runs.
    #[serde(skip_serializing_if = "Not::not")]
    pub job: bool,
    /// Its `MinReady=`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_ready: Option<usize>,
    /// The state that the operator wants.
    #[serde(skip_serializing_if = "Extensible::is_absent")]
    pub desired_state: Extensible<DesiredState>,
    /// The `currentState` of API v1; absent for a global unit.
    #[serde(skip_serializing_if = "Extensible::is_absent")]
    pub current_state: Extensible<DesiredState>,
    /// The machine to which the unit is scheduled; empty for a global unit.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// The address of that machine.
    #[serde(rename = "primaryIP", skip_serializing_if = "String::is_empty")]
    pub primary_ip: String,
    /// The number of machines to which the unit is scheduled: more than one only if it is global.
    pub scheduled_machines: usize,
    /// The state of the unit on each machine that reports one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub states: Vec<MachineUnitState>,
    /// Why the unit is pending, in one line; empty if it is not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pending_reason: String,
    /// Whether the unit stays down because its machine does not meet a condition or an assertion,
    /// and the leader has no other machine to try.
    #[serde(skip_serializing_if = "Not::not")]
    pub skipped: bool,
    /// The addresses that follow the unit (`Address=`).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<UnitAddress>,
    /// The machine to which an operator has asked to move the unit, until the leader has dealt with
    /// the request.
    #[serde(
        rename = "requestedMachineID",
        skip_serializing_if = "String::is_empty"
    )]
    pub requested_machine_id: String,
    /// Whether the leader is about to try another machine, because this one does not run the unit.
    #[serde(skip_serializing_if = "Not::not")]
    pub rescheduling: bool,
    /// The machines that this version of the unit has left because they did not run it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_attempts: Vec<FailedAttempt>,
}

/// The latest attempt to run a unit on a machine that the unit has left again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FailedAttempt {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The address of the machine.
    #[serde(rename = "primaryIP", skip_serializing_if = "String::is_empty")]
    pub primary_ip: String,
    /// How often the machine has been tried.
    pub count: u32,
    /// The condition or assertion that the machine did not meet; empty if the unit failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub condition: String,
}

impl UnitStatus {
    /// Whether the unit exists, and has another file or is about to get one.
    pub fn differs_from(&self, file: &unitfile::UnitFile) -> bool {
        self.exists && (self.hash != file.hash().to_string() || !self.next_hash.is_empty())
    }

    /// Whether the unit is launched and has no machine, for another reason than its conditions.
    pub fn waits_for_machine(&self) -> bool {
        self.desired_state == DesiredState::Launched
            && self.machine_id.is_empty()
            && !self.pending_reason.is_empty()
            && !self.skipped
    }
}

/// An address that follows a unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UnitAddress {
    /// The value of `Address=`, such as `10.0.0.50/24`.
    pub address: String,
    /// The machine that holds the exclusive claim to the address; empty if no machine does.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// Another unit on that machine with the same address; empty if none is known.
    #[serde(rename = "otherUnit", skip_serializing_if = "String::is_empty")]
    pub other_unit: String,
    /// The name of the interface that has the address, if that is a tunnel such as WireGuard's. A
    /// tunnel cannot announce the address to other machines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<String>,
}

/// The state of a unit on one machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct MachineUnitState {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The hash of the unit file that the machine has.
    pub hash: String,
    /// The LoadState of systemd.
    pub load: String,
    /// The ActiveState of systemd.
    pub active: String,
    /// The SubState of systemd.
    pub sub: String,
    /// Since when the unit has this ActiveState, in seconds since the Unix epoch; 0 if that is
    /// unknown.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub since: u64,
    /// The state to which the agent has brought the unit: `loaded`, or `launched` as soon as
    /// systemd has been asked to start it.
    pub current_state: Extensible<DesiredState>,
    /// Whether a start job is running and the unit is not active yet, so that the states of systemd
    /// are not final.
    #[serde(skip_serializing_if = "Not::not")]
    pub starting: bool,
    /// Why the agent could not carry out the assignment; empty if it could.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// The hash of the unit file that the machine cannot change to because of `problem`; empty if there
    /// is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rejected_hash: String,
    /// Why the unit has failed, or crashed soon after its start although systemd has restarted it;
    /// empty if it has not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub crash: String,
    /// Whether that crash was the failure of the start itself.
    #[serde(skip_serializing_if = "Not::not")]
    pub start_failed: bool,
    /// What the unit is doing.
    #[serde(skip_serializing_if = "Extensible::is_absent")]
    pub activity: Extensible<Activity>,
    /// Why the unit does not do its work although it has not failed: how it has ended, what its health
    /// check says, or that the timer will never elapse again. Empty if there is nothing to explain.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ending: String,
    /// How often systemd has restarted the unit because of `Restart=` since fleetd last started it.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub restarts: u64,
    /// Why the machine postpones the unit's next stop, update or address; empty if not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub wait: String,
    /// The serial number of the latest order to restart, reload or stop the unit that the machine has
    /// carried out; 0 if there is none.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub order: u64,
    /// Why that order failed; empty if it did not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub order_failure: String,
    /// The time of the latest request to start the launched unit again that the machine has handled, in
    /// milliseconds since the Unix epoch; 0 if there is none.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub start_request: u64,
    /// What the health check has found; none if the unit has no check or is down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<UnitHealth>,
}

/// What the health check of a unit has found on one machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UnitHealth {
    /// The verdict about the present run of the unit.
    pub status: Extensible<HealthStatus>,
    /// Since when the unit has this status, in seconds since the Unix epoch.
    pub since: u64,
    /// The output of a recent check that failed; empty while the unit is ready.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// If the HTTP check has passed with a redirect, a description such as
    /// `HTTP 302 Found to /login`. Otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub redirect: String,
    /// How often in a row fleetd has restarted the unit because it was unhealthy.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub restarts: u64,
    /// The checks that this version has failed while it was ready; none if there were none.
    #[serde(rename = "failedChecks", skip_serializing_if = "Option::is_none")]
    pub failed_checks: Option<Box<FailedChecks>>,
}

impl MachineUnitState {
    /// Whether the unit is [ready](model::Readiness::Ready).
    pub fn is_ready(&self) -> bool {
        self.activity().readiness() == model::Readiness::Ready
    }

    /// Returns the checks that the unit has failed while it was ready.
    pub fn failed_checks(&self) -> Option<&FailedChecks> {
        self.health.as_ref()?.failed_checks.as_deref()
    }

    /// Returns the state of the unit in systemd.
    pub fn active_state(&self) -> ActiveState {
        ActiveState::parse(&self.active, &self.sub)
    }

    /// Returns what the unit is doing.
    pub fn activity(&self) -> Activity {
        self.activity.known().unwrap_or_else(|| {
            let observation = Observation {
                state: self.active_state(),
                launched: self.current_state == DesiredState::Launched,
                starting: self.starting,
                problem: &self.problem,
                ending: None,
                health: None,
                has_failed_before: false,
            };
            observation.activity()
        })
    }

    /// Returns since when the unit has been unhealthy, or else since when it has had its ActiveState.
    pub fn activity_since(&self) -> u64 {
        match &self.health {
            Some(health) if self.activity() == Activity::Unhealthy => health.since,
            _ => self.since,
        }
    }

    /// How often the unit was restarted, by systemd or because it was unhealthy.
    pub fn all_restarts(&self) -> u64 {
        let by_check = self.health.as_ref().map_or(0, |health| health.restarts);
        self.restarts.saturating_add(by_check)
    }

    /// Whether the machine has yet to carry out a stop. Once it has, the unit may be up again at any
    /// time, because a socket, timer or path unit starts it.
    pub fn awaits_stop(&self) -> bool {
        self.current_state == DesiredState::Launched
    }

    /// Why the unit does not run: the problem of the agent, the crash of a unit that systemd has not
    /// restarted yet, or the `ending`. Empty if the unit runs, or if the reason is not known.
    pub fn reason(&self) -> &str {
        match self.activity() {
            _ if !self.problem.is_empty() => &self.problem,
            Activity::Failed | Activity::Restarting if !self.crash.is_empty() => &self.crash,
            _ => &self.ending,
        }
    }
}

/// The machine to which an operator wants to move a unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MoveRequest {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Whether the unit moves even if it is the last ready instance of its service.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub force: bool,
    /// Confirms that units with `Sticky=yes` are meant to leave their data behind. Without it, the
    /// move gets the warning `data-left-behind`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub sticky: bool,
}

impl MoveRequest {
    /// A move to this machine, without further options.
    pub fn to(machine_id: &str) -> Self {
        MoveRequest {
            machine_id: machine_id.to_owned(),
            ..MoveRequest::default()
        }
    }
}

/// A unit that runs on a machine although the registry has no record of it, because the record was
/// lost or rolled back.
///
/// An orphan keeps running. A `PUT` request for the unit writes its record back and leaves it on
/// its machine; a `DELETE` request stops and removes it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Orphan {
    /// The name of the unit.
    pub name: String,
    /// The ID of the machine on which it runs.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The state of the unit on that machine: `loaded` or `launched`.
    #[serde(rename = "desiredState")]
    pub desired_state: Extensible<DesiredState>,
    /// The unit file; empty until the machine has written it back.
    #[serde(default)]
    pub options: Vec<v1::UnitOption>,
}
