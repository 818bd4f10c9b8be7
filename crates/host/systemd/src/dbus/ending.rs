//! Finds out how the run of a unit ended: by itself, because of a condition, or because it was
//! stopped.
//!
//! systemd forgets an inactive unit that nothing refers to, and with it how its run ended.
//! [`DbusSystemd`] therefore keeps a reference to each unit that it starts, until the ending is read
//! or the unit is stopped.

use std::collections::BTreeSet;
use std::time::SystemTime;

use futures_util::future::join_all;
use model::{ActiveState, Ending};
use unitfile::UnitName;
use zbus::{DeserializeDict, OwnedObjectPath, Type};

use super::{DbusSystemd, PROPERTIES, SERVICE, UNIT, UnitRow};
use crate::connection::{MANAGER, MANAGER_PATH};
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

/// What systemd knows about the end of a unit's run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunEnd {
    /// It remembers the run, or that it has skipped the unit.
    Seen(Ending),
    /// The unit has not run, or systemd has forgotten that. Only the journal tells these apart.
    /// For example, a oneshot service is `Finished` if it has started, and `Stopped` otherwise.
    Unseen {
        /// The ending if the unit's start has succeeded.
        if_started: Ending,
        /// The ending if nothing shows that.
        otherwise: Ending,
    },
}

/// A condition or assertion: type, whether it is a trigger, whether it is negated, parameter, and
/// result (negative if it is not met).
pub(crate) type Condition = (String, bool, bool, String, i32);

/// Properties of every unit. Times are in microseconds; 0 is never.
#[derive(Debug, DeserializeDict, Type)]
#[zbus(signature = "a{sv}", rename_all = "PascalCase")]
struct UnitProperties {
    active_state: String,
    job: (u32, OwnedObjectPath),
    inactive_exit_timestamp_monotonic: u64,
    inactive_enter_timestamp_monotonic: u64,
    active_exit_timestamp_monotonic: u64,
    inactive_enter_timestamp: u64,
    /// systemd sets it at each start, even if the unit has no conditions.
    condition_timestamp: u64,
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
}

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

    /// Returns how the latest run of a unit has ended, unless that was before `since`. None if the unit
    /// is up, has failed, or is about to start.
    pub(crate) async fn ending(
        &self,
        name: &UnitName,
        since: SystemTime,
    ) -> Result<Option<RunEnd>, SystemdError> {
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
        // systemd remembers the run if it has tried a start or seen an end after `since`
        let latest = unit.condition_timestamp.max(unit.inactive_enter_timestamp);
        let is_seen = u128::from(latest) > os::time::since_epoch(since).as_micros();
        let service_ending = service.and_then(|service| service.ending(&unit));
        let own_ending = unit.unmet_condition().or(service_ending);
        let end = match own_ending {
            Some(ending) if is_seen => RunEnd::Seen(ending),
            None if is_seen => RunEnd::Seen(unit.after_stop(self.stop_cause(&unit).await?)),
            _ => {
                let stop = self.stop_cause(&unit).await?;
                RunEnd::Unseen {
                    if_started: own_ending.unwrap_or_else(|| unit.after_stop(stop.clone())),
                    otherwise: stop,
                }
            }
        };
        self.remove_reference(name).await;
        Ok(Some(end))
    }

    /// Returns the dependency with which a failed service was stopped. This needs more evidence than
    /// [`Self::stopped_dependency`], because a mistake would hide a crash.
    pub(crate) async fn read_failed_stop_cause(
        &self,
        name: &UnitName,
    ) -> Result<Option<UnitName>, SystemdError> {
        let path = object_path::path_of_unit(name.as_str());
        let unit: UnitProperties = self.call(&path, PROPERTIES, "GetAll", &UNIT).await?;
        let names = unit.dependencies();
        if names.is_empty() || !unit.was_active() {
            return Ok(None);
        }
        let service: ServiceProperties = self.call(&path, PROPERTIES, "GetAll", &SERVICE).await?;
        if !service.has_failed_in_stop(&unit) {
            return Ok(None);
        }
        let earliest = unit.stopped_at().saturating_sub(SAME_STOP);
        let same_stop = earliest.max(unit.inactive_exit_timestamp_monotonic)
            ..=unit.inactive_enter_timestamp_monotonic + SAME_STOP;
        let rows: Vec<UnitRow> = self.call_manager("ListUnitsByNames", &names).await?;
        for row in rows {
            let path = object_path::path_of_unit(&row.name);
            let exit = self.property::<u64>(&path, UNIT, "ActiveExitTimestampMonotonic");
            if row.is_stopping() || same_stop.contains(&exit.await?) {
                return Ok(UnitName::parse(&row.name).ok());
            }
        }
        Ok(None)
    }

    /// Tells a plain stop from a stop together with a dependency.
    async fn stop_cause(&self, unit: &UnitProperties) -> Result<Ending, SystemdError> {
        let dependency = self.stopped_dependency(unit).await?;
        Ok(dependency.map_or(Ending::Stopped, Ending::DependencyStopped))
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
            if row.is_stopping() {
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

impl UnitRow {
    fn is_stopping(&self) -> bool {
        matches!(self.job_type.as_str(), "stop" | "restart")
    }
}

impl UnitProperties {
    /// Whether the latest run has been active.
    fn was_active(&self) -> bool {
        self.active_exit_timestamp_monotonic >= self.inactive_exit_timestamp_monotonic
    }

    /// Returns the ending of a run that was stopped. With `StopWhenUnneeded=`, a plain stop is the
    /// regular end: systemd stops the unit as soon as no other one needs it.
    fn after_stop(&self, stop: Ending) -> Ending {
        if self.stop_when_unneeded && stop == Ending::Stopped {
            Ending::Finished
        } else {
            stop
        }
    }

    /// Returns when the latest run began to stop.
    fn stopped_at(&self) -> u64 {
        // a run that has never been active has left no time of its exit
        if self.was_active() {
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
        let has_failed_assertion = !self.assert_result && self.assert_timestamp_monotonic != 0;
        has_failed_assertion.then(|| Ending::AssertionFailed(describe_unmet(&self.asserts)))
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
        self.has_exited(unit).then_some(Ending::Exited)
    }

    /// Whether the main process has ended by itself. The state of a stopped service changes before that.
    fn has_exited(&self, unit: &UnitProperties) -> bool {
        let exited_at = self.exec_main_exit_timestamp_monotonic;
        exited_at != 0 && exited_at <= unit.active_exit_timestamp_monotonic
    }

    /// Whether a service that has been active has failed only while it was being stopped.
    fn has_failed_in_stop(&self, unit: &UnitProperties) -> bool {
        matches!(self.result.as_str(), "exit-code" | "signal" | "timeout")
            && (self.service_type == "oneshot" || !self.has_exited(unit))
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
        // systemd reports `ExecCondition=` like other conditions, but does not list it
        return "ExecCondition=".to_owned();
    }
    texts.join(" or ")
}
