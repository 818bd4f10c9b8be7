//! Restarts units that keep running while their files are replaced, because a socket or path unit
//! would start them again at once.
//!
//! A mark exists from before the file is written until systemd has accepted the restart. If fleetd ends
//! in between, the next agent completes the restart.

use systemd::{Systemd, SystemdError};
use unitfile::UnitName;

use crate::failure::with_causes;
use crate::unit_files::UnitFiles;

/// Marks units before their files are written. Without its mark, a unit is updated all the same.
pub(super) fn prepare<'a>(files: &UnitFiles, names: impl Iterator<Item = &'a UnitName>) {
    for name in names {
        if let Err(error) = files.mark_outdated(name) {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot write restart mark");
        }
    }
}

/// Restarts a unit if it is up.
pub(super) async fn restart(
    systemd: &impl Systemd,
    files: &UnitFiles,
    name: &UnitName,
) -> Result<(), SystemdError> {
    systemd.try_restart(name).await?;
    if let Err(error) = files.remove_outdated_mark(name) {
        tracing::warn!(unit = %name, error = %with_causes(&error), "cannot remove restart mark");
    }
    Ok(())
}

/// Restarts the units in `names` that an earlier agent has left running with their previous files.
pub(crate) async fn complete_restarts(
    systemd: &impl Systemd,
    files: &UnitFiles,
    names: &[UnitName],
) {
    let outdated: Vec<&UnitName> = names.iter().filter(|it| files.is_outdated(it)).collect();
    if outdated.is_empty() {
        return;
    }
    if let Err(error) = systemd.reload().await {
        tracing::warn!(error = %with_causes(&error), "cannot complete interrupted restarts");
        return;
    }
    for name in outdated {
        tracing::info!(unit = %name, "completing an interrupted restart");
        if let Err(error) = restart(systemd, files, name).await {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot restart unit");
        }
    }
}
