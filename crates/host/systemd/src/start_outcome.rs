//! Finds out whether a unit has started, and why not.
//!
//! The start job of a service with `Type=simple` ends when its process exists, before the program
//! has done anything. A program that exits at once would be reported as started, then as failed.
//! The first moments therefore count as part of the start.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use unitfile::UnitName;
use zbus::OwnedObjectPath;

use crate::dbus::{DbusSystemd, SERVICE, UNIT};
use crate::journal::{self, Subject};
use crate::references::ServiceRun;
use crate::{Job, JobResult, Systemd, SystemdError, object_path, process};

/// The end of the error name with which systemd rejects a unit file.
const BAD_SETTING: &str = ".BadUnitSetting";
/// What systemd logs when a step of a start exceeds `TimeoutStartSec=`.
const TIMED_OUT: &str = "operation timed out. ";
/// Service types whose start job ends before the program reports that it is ready.
const TYPES_WITHOUT_READINESS: [&str; 3] = ["simple", "exec", "idle"];
/// Pause before a service is checked for a failure. It is shorter than `RestartSec=` (100 ms by
/// default), so that the first check sees the failure and not the restart.
const CHECK_PAUSE: Duration = Duration::from_millis(20);
/// A service that fails within this time after the end of its start job has failed to start.
const EARLY: Duration = Duration::from_millis(100);
/// The same for a service whose process a busy machine has hardly run yet.
const EARLY_IF_STARVED: Duration = Duration::from_secs(2);

impl DbusSystemd {
    /// Implements [`Systemd::start_outcome`].
    pub(crate) async fn wait_for_start(&self, name: &UnitName, job: Job) -> JobResult {
        let started_at = job.requested_at;
        let reason = match job.result().await {
            JobResult::Failed(reason) if reason == "dependency" => {
                let explanation = self.explain_dependency(name, started_at).await;
                return JobResult::Failed(explanation.unwrap_or(reason));
            }
            JobResult::Failed(reason) => reason,
            JobResult::Done => match self.early_failure(name).await {
                Some(reason) => reason,
                None => return JobResult::Done,
            },
            other => return other,
        };
        let log_line = self.explain(name, Subject::FailedRun(started_at)).await;
        let explanation = match log_line {
            Some(line) if reason == "failed" => line,
            Some(line) => format!("{reason}: {line}"),
            None => reason,
        };
        let limit = self.exceeded_limit(name, &explanation).await;
        JobResult::Failed(explanation + &limit.unwrap_or_default())
    }

    /// Names the limit of a service's start if systemd says that it was exceeded. systemd does not.
    async fn exceeded_limit(&self, name: &UnitName, explanation: &str) -> Option<String> {
        if !explanation.contains(TIMED_OUT) {
            return None;
        }
        let path = object_path::path_of_unit(name.as_str());
        let limit: u64 = self
            .property(&path, SERVICE, "TimeoutStartUSec")
            .await
            .ok()?;
        let limit = model::format_time_span(Duration::from_micros(limit).as_secs());
        Some(format!(" The limit is {limit} (TimeoutStartSec=)"))
    }

    /// Adds the journal's explanation to the error with which systemd rejects a unit file.
    pub(crate) async fn explain_refusal(
        &self,
        unit: &UnitName,
        error: SystemdError,
    ) -> SystemdError {
        match error {
            SystemdError::Refused { name, message } if name.ends_with(BAD_SETTING) => {
                let message = match self.explain(unit, Subject::RejectedFile).await {
                    Some(line) => format!("{message} {line}"),
                    None => message,
                };
                SystemdError::Refused { name, message }
            }
            other => other,
        }
    }

    /// Returns an error if a socket, timer or path unit activates a unit that is not on this
    /// machine. systemd would only report that the job failed.
    pub(crate) async fn check_triggered_unit(&self, name: &UnitName) -> Result<(), SystemdError> {
        if !matches!(name.suffix(), "socket" | "timer" | "path") {
            return Ok(());
        }
        let unit: OwnedObjectPath = self.call_manager("LoadUnit", &name.as_str()).await?;
        let triggers: Vec<String> = self.property(&unit, UNIT, "Triggers").await?;
        let triggered_units: Vec<UnitName> = triggers
            .iter()
            .filter_map(|name| UnitName::parse(name).ok())
            .collect();
        if triggered_units.is_empty() {
            return Ok(());
        }
        let status = self.status(&triggered_units).await?;
        match status.iter().find(|(_, status)| status.load == "not-found") {
            None => Ok(()),
            Some((missing, _)) => Err(SystemdError::TriggeredUnitMissing {
                unit: name.to_string(),
                missing: missing.to_string(),
            }),
        }
    }

    /// Returns why a service failed right after its start job; none if it runs or has succeeded.
    async fn early_failure(&self, name: &UnitName) -> Option<String> {
        let job_ended_at = Instant::now();
        if name.suffix() != "service" || !self.lacks_readiness(name).await {
            return None;
        }
        sleep_until(job_ended_at + CHECK_PAUSE).await;
        let first = self.known_run(name).await?;
        if let Some(reason) = failure(&first) {
            return Some(reason);
        }
        sleep_until(job_ended_at + EARLY).await;
        while process::is_starved(first.main_pid, EARLY)
            && job_ended_at.elapsed() < EARLY_IF_STARVED
        {
            sleep(CHECK_PAUSE).await;
        }
        // a busy systemd holds back its signals, so trust the latest one only if the process is
        // still alive
        if process::is_alive(first.main_pid) {
            failure(&self.known_run(name).await?)
        } else {
            failure(&self.ask_for_run(name).await?)
        }
    }

    /// Whether the start job of a service ends before the program reports that it is ready.
    async fn lacks_readiness(&self, name: &UnitName) -> bool {
        let path = object_path::path_of_unit(name.as_str());
        let service_type = self.property::<String>(&path, SERVICE, "Type").await;
        service_type.is_ok_and(|found| TYPES_WITHOUT_READINESS.contains(&found.as_str()))
    }

    async fn known_run(&self, name: &UnitName) -> Option<ServiceRun> {
        let signalled = self.references().signalled_run(name);
        match signalled {
            None => self.ask_for_run(name).await,
            signalled => signalled,
        }
    }

    /// Asks systemd how the run of a service is going. The restarts are read last, so that they
    /// reveal a restart between the calls, which replaces the process and resets the result.
    async fn ask_for_run(&self, name: &UnitName) -> Option<ServiceRun> {
        let path = object_path::path_of_unit(name.as_str());
        Some(ServiceRun {
            main_pid: self.property(&path, SERVICE, "MainPID").await.ok()?,
            result: self.property(&path, SERVICE, "Result").await.ok()?,
            restarts: self.read_restarts(name).await.ok()?,
        })
    }

    /// Returns how often systemd has restarted a service since a client started it.
    pub(crate) async fn read_restarts(&self, name: &UnitName) -> Result<u32, SystemdError> {
        let unit = object_path::path_of_unit(name.as_str());
        match self.property(&unit, SERVICE, "NRestarts").await {
            // systemd has removed the unit from memory
            Err(SystemdError::Refused { .. }) => Ok(0),
            restarts => restarts,
        }
    }

    pub(crate) async fn explain(&self, name: &UnitName, subject: Subject) -> Option<String> {
        // the semaphore is never closed
        let _permit = self.journal_readers.acquire().await.ok();
        journal::explain(self.bus(), name, subject).await
    }
}

/// Returns how a service has failed since its start, such as `exit-code`.
fn failure(service: &ServiceRun) -> Option<String> {
    // a service that `ExecCondition=` has skipped has not failed
    if !matches!(service.result.as_str(), "success" | "exec-condition") {
        return Some(service.result.clone());
    }
    (service.restarts > 0).then(|| "restarted at once".to_owned())
}
