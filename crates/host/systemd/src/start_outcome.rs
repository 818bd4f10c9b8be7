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
use crate::{Job, JobResult, Systemd, SystemdError, object_path, process};

/// The end of the error name with which systemd rejects a unit file.
const BAD_SETTING: &str = ".BadUnitSetting";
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
        JobResult::Failed(match log_line {
            Some(line) if reason == "failed" => line,
            Some(line) => format!("{reason}: {line}"),
            None => reason,
        })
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
        if name.suffix() != "service" {
            return None;
        }
        let unit = object_path::path_of_unit(name.as_str());
        let job_ended_at = Instant::now();
        let service_type: String = self.property(&unit, SERVICE, "Type").await.ok()?;
        if !TYPES_WITHOUT_READINESS.contains(&service_type.as_str()) {
            return None;
        }
        sleep_until(job_ended_at + CHECK_PAUSE).await;
        // when systemd is busy, the time for the first check has passed, and one is enough
        if job_ended_at.elapsed() < EARLY
            && let Some(result) = self.failure(&unit).await
        {
            return Some(result);
        }
        let pid: u32 = self.property(&unit, SERVICE, "MainPID").await.ok()?;
        sleep_until(job_ended_at + EARLY).await;
        while process::is_starved(pid, EARLY) && job_ended_at.elapsed() < EARLY_IF_STARVED {
            sleep(CHECK_PAUSE).await;
        }
        if let Some(result) = self.failure(&unit).await {
            return Some(result);
        }
        let restarts = self.read_restarts(name).await.ok()?;
        (restarts > 0).then(|| "restarted at once".to_owned())
    }

    /// Returns the result of a service that has failed, such as `exit-code`.
    async fn failure(&self, unit: &str) -> Option<String> {
        let result: String = self.property(unit, SERVICE, "Result").await.ok()?;
        // a service that `ExecCondition=` has skipped has not failed
        (!matches!(result.as_str(), "success" | "exec-condition")).then_some(result)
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
