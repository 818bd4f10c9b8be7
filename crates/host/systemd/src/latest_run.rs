//! Reads the latest run of a service from its properties.

use model::ActiveState;
use model::run::{Run, RunResult};
use unitfile::UnitName;
use zbus::{DeserializeDict, Type};

use crate::dbus::ending::{Condition, describe_unmet};
use crate::dbus::{DbusSystemd, PROPERTIES};
use crate::{SystemdError, object_path};

/// Selects the properties of the unit and of the service in one call, so that they are consistent.
const ALL_INTERFACES: &str = "";

/// `CLD_KILLED` in `ExecMainCode`: a signal has ended the process.
const KILLED: i32 = 2;

/// Times are in microseconds since the Unix epoch; 0 is never.
#[derive(Debug, DeserializeDict, Type)]
#[zbus(signature = "a{sv}", rename_all = "PascalCase")]
struct Properties {
    active_state: String,
    sub_state: String,
    /// systemd sets it at each start, also if the unit has no conditions or is skipped.
    condition_timestamp: u64,
    condition_result: bool,
    conditions: Vec<Condition>,
    assert_result: bool,
    asserts: Vec<Condition>,
    active_enter_timestamp: u64,
    inactive_enter_timestamp: u64,
    #[zbus(rename = "Type")]
    service_type: String,
    result: String,
    exec_main_start_timestamp: u64,
    exec_main_code: i32,
    exec_main_status: i32,
}

impl DbusSystemd {
    /// Returns the latest run of a service; none if systemd knows of none.
    pub(crate) async fn latest_run(&self, name: &UnitName) -> Result<Option<Run>, SystemdError> {
        let path = object_path::path_of_unit(name.as_str());
        let service: Properties = self
            .call(&path, PROPERTIES, "GetAll", &ALL_INTERFACES)
            .await?;
        Ok((service.condition_timestamp != 0).then(|| service.run()))
    }
}

impl Properties {
    fn run(&self) -> Run {
        let started = self.condition_timestamp;
        let running = Run {
            started: started / 1000,
            ..Run::default()
        };
        let ended = |time: u64, result, reason| Run {
            ended: Some(time.max(started) / 1000),
            result,
            reason,
            ..running.clone()
        };
        let unmet = |conditions| format!("{} is not met", describe_unmet(conditions));
        if !self.condition_result {
            return ended(started, RunResult::Skipped, unmet(&self.conditions));
        }
        if !self.assert_result {
            return ended(started, RunResult::Failed, unmet(&self.asserts));
        }
        // with `RemainAfterExit=`, a job becomes active at its end
        if self.service_type == "oneshot" && self.active_enter_timestamp >= started {
            return ended(
                self.active_enter_timestamp,
                RunResult::Succeeded,
                String::new(),
            );
        }
        let state = ActiveState::parse(&self.active_state, &self.sub_state);
        if state.is_up() && state != ActiveState::Restarting {
            return running;
        }
        let (result, reason) = self.result();
        ended(self.inactive_enter_timestamp, result, reason)
    }

    fn result(&self) -> (RunResult, String) {
        let status = self.exec_main_status;
        // otherwise another command has failed, such as `ExecStartPre=`
        let is_main = status != 0 && self.exec_main_start_timestamp >= self.condition_timestamp;
        match self.result.as_str() {
            // without `Type=oneshot`, systemd takes the signal of a stop for a success
            "success"
                if is_main && self.exec_main_code == KILLED && self.service_type != "oneshot" =>
            {
                (RunResult::Failed, format!("signal {status}"))
            }
            "success" => (RunResult::Succeeded, String::new()),
            "exec-condition" => (RunResult::Skipped, "ExecCondition= is not met".to_owned()),
            "exit-code" if is_main => (RunResult::Failed, format!("exit status {status}")),
            "signal" if is_main => (RunResult::Failed, format!("signal {status}")),
            other => (RunResult::Failed, other.to_owned()),
        }
    }
}
