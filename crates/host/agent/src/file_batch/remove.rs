//! Removes unit files.

use agent_plan::{Failure, FileChange};
use systemd::{Status, Systemd};
use unitfile::UnitName;

use super::results::Results;
use crate::Agent;
use crate::failure::{systemd_failure, with_causes};
use crate::runs::RunObserver;
use crate::templates::remove_template;
use crate::unit_files::UnitFiles;

/// A unit whose file is to go.
#[derive(Debug)]
pub(crate) struct Removal {
    pub(crate) name: UnitName,
    /// Whether other units refer to it.
    pub(crate) is_referenced: bool,
}

pub(super) async fn remove_files(agent: &Agent, removals: &[Removal], results: &mut Results) {
    let (systemd, files, runs) = (agent.systemd(), &agent.files, &agent.runs);
    let mut report = |name: &UnitName, removed| match removed {
        Ok(()) => results.set_change(name, FileChange::Removed),
        Err(failure) => results.revoke(name, failure),
    };
    let (templates, units): (Vec<_>, Vec<_>) = removals
        .iter()
        .partition(|removal| removal.name.is_template());
    let names: Vec<UnitName> = units
        .into_iter()
        .map(|removal| removal.name.clone())
        .collect();
    if !names.is_empty() {
        let status = systemd.status(&names).await;
        if status.is_ok() {
            remove_links(systemd, &names).await;
        }
        for name in &names {
            let removed = match &status {
                Ok(status) => remove_file(systemd, files, runs, name, status.get(name)).await,
                Err(error) => Err(systemd_failure("remove", error)),
            };
            report(name, removed);
        }
    }
    for Removal {
        name: template,
        is_referenced,
    } in templates
    {
        report(
            template,
            remove_template(systemd, files, template, *is_referenced).await,
        );
    }
}

async fn remove_file(
    systemd: &dyn Systemd,
    files: &UnitFiles,
    runs: &RunObserver,
    name: &UnitName,
    status: Option<&Status>,
) -> Result<(), Failure> {
    if status.is_some_and(Status::is_up) {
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
        .map_err(|error| systemd_failure("reset-failed", &error))
}

/// Removes the `[Install]` links. A failure is only logged, because systemd ignores dangling links.
async fn remove_links(systemd: &dyn Systemd, names: &[UnitName]) {
    if systemd.disable(names).await.is_ok() {
        return;
    }
    // disable the units one by one, because one unit can make the call fail for all
    for name in names {
        if let Err(error) = systemd.disable(std::slice::from_ref(name)).await {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot remove links");
        }
    }
}
