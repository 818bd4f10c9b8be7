//! Reads how systemd runs the processes of a service, beyond what its unit file says.

use std::path::PathBuf;

use unitfile::UnitName;

use super::{DbusSystemd, SERVICE, UNIT};
use crate::{SystemdError, object_path};

/// The circumstances of a service's processes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Execution {
    /// The drop-ins of the unit, in the order in which systemd has applied them.
    pub drop_ins: Vec<PathBuf>,
    /// `User=`, or the name that systemd has chosen for `DynamicUser=`; empty for root.
    pub user: String,
    /// The same for `Group=`.
    pub group: String,
    /// The main process; 0 if there is none.
    pub main_pid: u32,
}

impl DbusSystemd {
    /// Implements [`Systemd::execution`](crate::Systemd::execution).
    pub(crate) async fn read_execution(&self, name: &UnitName) -> Result<Execution, SystemdError> {
        let path = object_path::path_of_unit(name.as_str());
        let (drop_ins, user, group, main_pid) = tokio::try_join!(
            self.property::<Vec<String>>(&path, UNIT, "DropInPaths"),
            self.property(&path, SERVICE, "User"),
            self.property(&path, SERVICE, "Group"),
            self.property(&path, SERVICE, "MainPID"),
        )?;
        Ok(Execution {
            drop_ins: drop_ins.into_iter().map(PathBuf::from).collect(),
            user,
            group,
            main_pid,
        })
    }

    /// Implements [`Systemd::exit_status`](crate::Systemd::exit_status).
    pub(crate) async fn read_exit_status(
        &self,
        name: &UnitName,
    ) -> Result<Option<u8>, SystemdError> {
        let path = object_path::path_of_unit(name.as_str());
        let (code, status) = tokio::try_join!(
            self.property::<i32>(&path, SERVICE, "ExecMainCode"),
            self.property::<i32>(&path, SERVICE, "ExecMainStatus"),
        )?;
        // `si_code` of waitid(2): none yet, `CLD_EXITED`, or a signal
        Ok(match code {
            0 => None,
            1 => u8::try_from(status).ok(),
            _ => u8::try_from(128 + status).ok(),
        })
    }
}
