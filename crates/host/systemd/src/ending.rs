//! Finds out how the run of a unit ended: by itself, because of a condition, or because it was
//! stopped.
//!
//! systemd forgets an inactive unit that nothing refers to, and with it how its run ended.
//! [`DbusSystemd`] therefore keeps a reference to each unit that it starts, until the ending is read
//! or the unit is stopped.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use model::{ActiveState, Ending};
use unitfile::UnitName;
use zbus::{DeserializeDict, OwnedObjectPath, Type};

use crate::connection::{MANAGER, MANAGER_PATH};
use crate::dbus::{DbusSystemd, PROPERTIES, SERVICE, UNIT, UnitRow};
use crate::{SystemdError, object_path};

/// Units that depend on each other are stopped within this time, in microseconds.
const SAME_STOP: u64 = 5_000_000;

/// Units that most others require, and that stop only with the machine.
const PERMANENT_UNITS: [&str; 5] = [
    "sysinit.target",
    "-.slice",
    "machine.slice",
    "system.slice",
    "user.slice",
];

/// A condition or assertion: type, whether it is a trigger, whether it is negated, parameter, and
/// result (negative if it is not met).
pub(crate) type Condition = (String, bool, bool, String, i32);

/// Properties of every unit. Times are those of the monotonic clock in microseconds; 0 is never.
#[derive(Debug, DeserializeDict, Type)]
#[zbus(signature = "a{sv}", rename_all = "PascalCase")]
struct UnitProperties {
    active_state: String,
    job: (u32, OwnedObjectPath),
    inactive_exit_timestamp_monotonic: u64,
    inactive_enter_timestamp_monotonic: u64,
    active_exit_timestamp_monotonic: u64,
    condition_result: bool,
    condition_timestamp_monotonic: u64,
    conditions: Vec<Condition>,
    assert_result: bool,
    assert_timestamp_monotonic: u64,
    asserts: Vec<Condition>,
    requires: Vec<String>,
    requisite: Vec<String>,
    binds_to: Vec<String>,
    part_of: Vec<String>,
    /// Since systemd 249.
    stop_propagated_from: Option<Vec<String>>,
    stop_when_unneeded: bool,
}

/// Properties of a service.
#[derive(Debug, DeserializeDict, Type)]
#[zbus(signature = "a{sv}", rename_all = "PascalCase")]
struct ServiceProperties {
    #[zbus(rename = "Type")]
    service_type: String,
    result: String,
    remain_after_exit: bool,
    exec_main_exit_timestamp_monotonic: u64,
    exec_condition: Vec<ExecCommand>,
}

/// A command of a service: the program, its arguments, and how its latest run went.
type ExecCommand = (String, Vec<String>, bool, u64, u64, u64, u64, u32, i32, i32);

impl DbusSystemd {
    /// Keeps a unit in memory until its ending is read, or it is stopped. A failure only means that
    /// the ending may remain unknown.
    pub(crate) async fn add_reference(&self, name: &UnitName) {
        if !self.references().insert(name) {
            return;
        }
        if let Err(error) = self
            .call_once::<()>(MANAGER_PATH, MANAGER, "RefUnit", &name.as_str())
            .await
        {
            // systemd refuses it for a unit without a valid file, which the next start may have
            self.references().remove(name);
            tracing::debug!(unit = %name, %error, "cannot refer to unit");
        }
    }

    /// Lets systemd forget a unit when it is inactive.
    pub(crate) async fn remove_reference(&self, name: &UnitName) {
        if !self.references().remove(name) {
            return;
        }
        if let Err(error) = self
            .call_once::<()>(MANAGER_PATH, MANAGER, "UnrefUnit", &name.as_str())
            .await
        {
            tracing::debug!(unit = %name, %error, "cannot remove reference to unit");
        }
    }

    /// Returns how the latest run of a unit ended; none if the unit is up, has failed, or is about to
    /// start, and if systemd has forgotten whether it has skipped the unit.
    pub(crate) async fn ending(&self, name: &UnitName) -> Result<Option<Ending>, SystemdError> {
        let path = object_path::path_of_unit(name.as_str());
        let unit: UnitProperties = match self.call(&path, PROPERTIES, "GetAll", &UNIT).await {
            Err(SystemdError::Refused { .. }) => return Ok(None),
            unit => unit?,
        };
        let (job, _) = unit.job;
        if ActiveState::parse(&unit.active_state, "") != ActiveState::Inactive || job != 0 {
            return Ok(None);
        }
        let service: Option<ServiceProperties> = match name.suffix() {
            "service" => Some(self.call(&path, PROPERTIES, "GetAll", &SERVICE).await?),
            _ => None,
        };
        // a failed dependency has cancelled the start; without a reference, systemd may only have
        // forgotten the run
        let never_started =
            unit.condition_timestamp_monotonic == 0 && self.references().contains(name);
        let has_conditions =
            !unit.conditions.is_empty() || service.iter().any(|it| !it.exec_condition.is_empty());
        let may_be_skipped =
            has_conditions && unit.condition_timestamp_monotonic == 0 && !never_started;
        let service = service.filter(|_| !never_started);
        let by_itself = unit
            .unmet_condition()
            .or_else(|| service.and_then(|service| service.ending(&unit)));
        let ending = match by_itself {
            Some(ending) => ending,
            None if may_be_skipped => return Ok(None),
            None => match self.stopped_dependency(&unit).await? {
                Some(dependency) => Ending::DependencyStopped(dependency),
                // systemd stops it as soon as no other unit needs it
                None if unit.stop_when_unneeded => Ending::Finished,
                None => Ending::Stopped,
            },
        };
        self.remove_reference(name).await;
        Ok(Some(ending))
    }

    /// Returns the unit with which `unit` was stopped: one that it depends on, and that was stopped at
    /// the same time or is about to be.
    async fn stopped_dependency(
        &self,
        unit: &UnitProperties,
    ) -> Result<Option<UnitName>, SystemdError> {
        let names = unit.dependencies();
        if names.is_empty() {
            return Ok(None);
        }
        let rows: Vec<UnitRow> = self.call_manager("ListUnitsByNames", &names).await?;
        let stops = rows.iter().map(|row| async move {
            let is_stopping = matches!(row.job_type.as_str(), "stop" | "restart");
            if is_stopping {
                return true;
            }
            let stopped_at = self.stop_time(&row.name).await;
            stopped_at != 0 && stopped_at + SAME_STOP >= unit.stopped_at()
        });
        let stops = join_all(stops).await;
        let stopped = rows.iter().zip(stops).find(|(_, is_stopped)| *is_stopped);
        Ok(stopped.and_then(|(row, _)| UnitName::parse(&row.name).ok()))
    }

    /// Returns when a unit was last stopped or ended; 0 if never.
    async fn stop_time(&self, name: &str) -> u64 {
        let path = object_path::path_of_unit(name);
        let (exit, inactive) = tokio::join!(
            self.property::<u64>(&path, UNIT, "ActiveExitTimestampMonotonic"),
            self.property::<u64>(&path, UNIT, "InactiveEnterTimestampMonotonic"),
        );
        exit.unwrap_or_default().max(inactive.unwrap_or_default())
    }
}

impl UnitProperties {
    /// Returns when the latest run began to stop.
    fn stopped_at(&self) -> u64 {
        // a run that has never been active has left no time of its exit
        let was_active =
            self.active_exit_timestamp_monotonic >= self.inactive_exit_timestamp_monotonic;
        if was_active {
            self.active_exit_timestamp_monotonic
        } else {
            self.inactive_enter_timestamp_monotonic
        }
    }

    /// Returns the ending of a unit that systemd has not started because of a condition.
    fn unmet_condition(&self) -> Option<Ending> {
        if !self.condition_result && self.condition_timestamp_monotonic != 0 {
            return Some(Ending::Skipped(describe_unmet(&self.conditions)));
        }
        let is_asserted = self.assert_result || self.assert_timestamp_monotonic == 0;
        (!is_asserted).then(|| Ending::AssertionFailed(describe_unmet(&self.asserts)))
    }

    /// Returns the units whose stop stops this one. Units that are part of every system are left
    /// out.
    fn dependencies(&self) -> Vec<&str> {
        let propagated = self.stop_propagated_from.iter().flatten();
        let names = [
            &self.requires,
            &self.requisite,
            &self.binds_to,
            &self.part_of,
        ];
        let names = names.into_iter().flatten().chain(propagated);
        let names: BTreeSet<&str> = names.map(String::as_str).collect();
        names
            .into_iter()
            .filter(|name| !PERMANENT_UNITS.contains(name))
            .collect()
    }
}

impl ServiceProperties {
    /// Returns how the service ended; none if it was stopped.
    fn ending(&self, unit: &UnitProperties) -> Option<Ending> {
        if self.result == "exec-condition" {
            return Some(Ending::Skipped("ExecCondition=".to_owned()));
        }
        if self.remain_after_exit {
            return None;
        }
        if self.service_type == "oneshot" {
            return Some(Ending::Finished);
        }
        let exited_at = self.exec_main_exit_timestamp_monotonic;
        // the state of a stopped service changes before its process ends
        let has_exited = exited_at != 0 && exited_at <= unit.active_exit_timestamp_monotonic;
        has_exited.then_some(Ending::Exited)
    }
}

/// Returns the first condition that is not met, as it stands in the unit file. A daemon-reload makes
/// systemd forget which one that was; then all are listed.
pub(crate) fn describe_unmet(conditions: &[Condition]) -> String {
    let unmet = conditions.iter().find(|(.., result)| *result < 0);
    let possible = match unmet {
        Some(condition) => std::slice::from_ref(condition),
        None => conditions,
    };
    let texts = possible
        .iter()
        .map(|(option, is_trigger, is_negated, parameter, _)| {
            let trigger = if *is_trigger { "|" } else { "" };
            let negation = if *is_negated { "!" } else { "" };
            format!("{option}={trigger}{negation}{parameter}")
        });
    let texts: Vec<String> = texts.collect();
    if texts.is_empty() {
        // systemd reports it like the others, but does not list it
        return "ExecCondition=".to_owned();
    }
    texts.join(" or ")
}
