//! Removes unit files.

use systemd::{Status, Systemd};
use unitfile::UnitName;

use super::{FileChange, FileChanges, all_failed};
use crate::failure::{Failure, with_causes};
use crate::runs::RunObserver;
use crate::templates::remove_template;
use crate::unit_files::UnitFiles;

pub(super) async fn remove_files(
    systemd: &impl Systemd,
    files: &UnitFiles,
    runs: &RunObserver,
    names: Vec<UnitName>,
) -> FileChanges {
    let (templates, names): (Vec<_>, Vec<_>) = names.into_iter().partition(UnitName::is_template);
    let mut changes = remove_unit_files(systemd, files, runs, names).await;
    for template in templates {
        let removed = remove_template(systemd, files, &template).await;
        changes.insert(template, removed.map(|()| FileChange::Removed));
    }
    changes
}

async fn remove_unit_files(
    systemd: &impl Systemd,
    files: &UnitFiles,
    runs: &RunObserver,
    names: Vec<UnitName>,
) -> FileChanges {
    if names.is_empty() {
        return FileChanges::new();
    }
    let status = match systemd.status(&names).await {
        Ok(status) => status,
        Err(error) => return all_failed(names, &Failure::of_systemd("remove", &error)),
    };
    remove_links(systemd, &names).await;
    let mut changes = FileChanges::new();
    for name in names {
        let removed = remove_file(systemd, files, runs, &name, status.get(&name)).await;
        changes.insert(name, removed.map(|()| FileChange::Removed));
    }
    changes
}

async fn remove_file(
    systemd: &impl Systemd,
    files: &UnitFiles,
    runs: &RunObserver,
    name: &UnitName,
    status: Option<&Status>,
) -> Result<(), Failure> {
    if status.is_some_and(Status::is_up) {
        systemd.changes().push(name.clone());
        return Err(Failure::transient(
            "the unit was started again before its file could be removed",
        ));
    }
    tracing::info!(unit = %name, "removing unit file");
    files.remove(name)?;
    runs.forget(name);
    systemd
        .reset_failed(name)
        .await
        .map_err(|error| Failure::of_systemd("reset-failed", &error))
}

/// Removes the `[Install]` links. A failure is only logged, because systemd ignores dangling links.
async fn remove_links(systemd: &impl Systemd, names: &[UnitName]) {
    if systemd.disable(names).await.is_ok() {
        return;
    }
    // one unit can make the call fail for all
    for name in names {
        if let Err(error) = systemd.disable(std::slice::from_ref(name)).await {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot remove links");
        }
    }
}
