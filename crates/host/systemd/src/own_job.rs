//! Finds out whether systemd is stopping or restarting the current process.

use zbus::OwnedObjectPath;

use crate::SystemdError;
use crate::connection::{MANAGER, MANAGER_PATH};
use crate::dbus::{DbusSystemd, UNIT};

const JOB: &str = "org.freedesktop.systemd1.Job";

/// The job that systemd is running for the current process's own unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnJob {
    /// The unit is being restarted.
    Restart,
    /// The unit is being stopped.
    Stop,
    /// The machine is shutting down or rebooting.
    Shutdown,
}

impl DbusSystemd {
    /// Returns the job that systemd is running for this process's unit; none if there is no job, or
    /// if this process is not a service.
    ///
    /// A service that receives SIGTERM can tell a restart from a stop this way.
    #[boxed::future]
    pub async fn own_job(&self) -> Result<Option<OwnJob>, SystemdError> {
        let system_state: String = self.property(MANAGER_PATH, MANAGER, "SystemState").await?;
        if system_state == "stopping" {
            return Ok(Some(OwnJob::Shutdown));
        }
        let Some(unit) = self.own_unit().await? else {
            return Ok(None);
        };
        let (id, job): (u32, OwnedObjectPath) = self.property(&unit, UNIT, "Job").await?;
        if id == 0 {
            return Ok(None);
        }
        let job_type: String = self.property(&job, JOB, "JobType").await?;
        Ok(match job_type.as_str() {
            "restart" | "try-restart" => Some(OwnJob::Restart),
            "stop" => Some(OwnJob::Stop),
            _ => None,
        })
    }

    async fn own_unit(&self) -> Result<Option<OwnedObjectPath>, SystemdError> {
        match self.call_manager("GetUnitByPID", &std::process::id()).await {
            Ok(unit) => Ok(Some(unit)),
            Err(SystemdError::Refused { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
