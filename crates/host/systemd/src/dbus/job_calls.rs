//! The calls that queue a job in systemd: start, stop, restart and reload.
//!
//! A start also takes a *reference* to the unit, and a stop releases it. Without one, systemd would
//! forget how the run has ended as soon as the unit is inactive.

use std::time::SystemTime;

use model::ActiveState;
use serde::Serialize;
use unitfile::UnitName;
use zbus::{OwnedObjectPath, Type};

use super::{DbusSystemd, REPLACE, UnitRow};
use crate::connection::{BusConnection, MANAGER, MANAGER_PATH};
use crate::job::OpenCall;
use crate::{Job, JobResult, Status, Systemd, SystemdError};

impl DbusSystemd {
    /// Queues a start job. With `resets_limit`, earlier starts no longer count against the start limit.
    pub(super) async fn queue_start(
        &self,
        name: &UnitName,
        resets_limit: bool,
    ) -> Result<Job, SystemdError> {
        self.check_triggered_unit(name).await?;
        let start = || async {
            let reset = async {
                if resets_limit {
                    // fails for a unit that is not in memory, which has no starts to forget
                    _ = self
                        .call_once::<()>(MANAGER_PATH, MANAGER, "ResetFailedUnit", &name.as_str())
                        .await;
                }
            };
            // send all three calls at once; systemd still receives them in this order
            let ((), (), started) = tokio::join!(
                reset,
                self.add_reference(name),
                self.queue_job("StartUnit", name)
            );
            started
        };
        match self.connection.repeat_after_loss(start).await {
            Ok(job) => Ok(job),
            Err(error) => Err(self.explain_refusal(name, error).await),
        }
    }

    /// Queues a stop job. A unit that systemd does not know counts as stopped.
    pub(super) async fn queue_stop(&self, name: &UnitName) -> Result<Job, SystemdError> {
        let ((), stopped) = tokio::join!(
            self.remove_reference(name),
            self.connection
                .repeat_after_loss(|| self.queue_job("StopUnit", name)),
        );
        match stopped {
            Err(error) if error.is_no_such_unit() => Ok(Job::ended(JobResult::Done)),
            stopped => stopped,
        }
    }

    /// Queues a restart of a unit that is running or starting. A stopped unit stays stopped.
    pub(super) async fn queue_restart(&self, name: &UnitName) -> Result<(), SystemdError> {
        let unit = name.as_str();
        // systemd 247 ignores `TryRestartUnit` for a unit that starts or waits for `RestartSec=`
        let status = self.status(std::slice::from_ref(name)).await?;
        let method = match status.get(name).map(Status::active_state) {
            Some(ActiveState::Activating | ActiveState::Restarting) => "RestartUnit",
            _ => "TryRestartUnit",
        };
        let (_, restarted) = tokio::join!(
            self.call_manager::<()>("ResetFailedUnit", &unit),
            self.queue_job(method, name),
        );
        restarted.map(drop)
    }

    /// Calls a method of the manager that queues a job, such as `StopUnit`, and returns the job.
    pub(super) async fn queue_job(
        &self,
        method: &'static str,
        name: &UnitName,
    ) -> Result<Job, SystemdError> {
        self.call_for_job(method, &(name.as_str(), REPLACE)).await
    }

    /// Returns the job that a unit has.
    pub(super) async fn find_job(&self, name: &UnitName) -> Result<Option<Job>, SystemdError> {
        let find = || async {
            let call = JobCall::open(&self.connection);
            let rows: Vec<UnitRow> = self
                .call_once(
                    MANAGER_PATH,
                    MANAGER,
                    "ListUnitsByNames",
                    &vec![name.as_str()],
                )
                .await?;
            let row = rows.iter().find(|row| !row.job_type.is_empty());
            Ok(row.map(|row| call.succeeded(&row.job_path)))
        };
        self.connection.repeat_after_loss(find).await
    }

    /// Calls a method of the manager whose reply is a job.
    pub(crate) async fn call_for_job(
        &self,
        method: &'static str,
        arguments: &(impl Serialize + Type + Sync),
    ) -> Result<Job, SystemdError> {
        // the semaphore is never closed
        let _permit = self.job_calls.acquire().await.ok();
        let call = JobCall::open(&self.connection);
        let requested_at = SystemTime::now();
        let path: OwnedObjectPath = self
            .call_once(MANAGER_PATH, MANAGER, method, arguments)
            .await?;
        Ok(call.succeeded(&path).requested_at(requested_at))
    }
}

/// A pending call whose reply names a job. It must be opened before the call is sent: the signal
/// that the job has ended may arrive before the reply, and is kept only while a call is open.
/// Dropping it counts as a failure.
struct JobCall<'a> {
    connection: &'a BusConnection,
    open: Option<OpenCall>,
}

impl<'a> JobCall<'a> {
    fn open(connection: &'a BusConnection) -> Self {
        let open = Some(connection.jobs().call_opened());
        JobCall { connection, open }
    }

    fn succeeded(mut self, path: &str) -> Job {
        let job = self.close(Some(path));
        job.unwrap_or_else(|| Job::ended(JobResult::Lost))
    }

    fn close(&mut self, path: Option<&str>) -> Option<Job> {
        let call = self.open.take()?;
        self.connection.jobs().call_closed(call, path)
    }
}

impl Drop for JobCall<'_> {
    fn drop(&mut self) {
        self.close(None);
    }
}
