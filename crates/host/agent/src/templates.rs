//! Templates on this machine, such as `alert@.service`. systemd instantiates them for the units that
//! refer to them.
//!
//! Only their files matter: systemd reports nothing about a template itself, and cannot start it.

use agent_plan::Failure;
use model::ActiveState;
use systemd::{Status, Systemd, SystemdError};
use unitfile::UnitName;

use crate::failure::systemd_failure;
use crate::unit_files::UnitFiles;

/// The status of a template: loaded, and never active.
pub(crate) fn template_status() -> Status {
    Status {
        load: "loaded".to_owned(),
        active: "inactive".to_owned(),
        sub: "dead".to_owned(),
        starting: false,
        stopping: false,
    }
}

/// Replaces each template with its instances that systemd has in memory.
pub(crate) async fn resolve_templates(
    systemd: &dyn Systemd,
    names: Vec<UnitName>,
) -> Result<Vec<UnitName>, SystemdError> {
    let (templates, mut units): (Vec<_>, Vec<_>) =
        names.into_iter().partition(UnitName::is_template);
    for template in &templates {
        units.extend(systemd.instances(template).await?.into_keys());
    }
    Ok(units)
}

/// Removes the file of a template. Instances that no unit refers to any more are stopped, apart
/// from jobs that end by themselves.
pub(crate) async fn remove_template(
    systemd: &dyn Systemd,
    files: &UnitFiles,
    template: &UnitName,
    is_referenced: bool,
) -> Result<(), Failure> {
    let instances = systemd
        .instances(template)
        .await
        .map_err(|error| systemd_failure("remove", &error))?;
    tracing::info!(%template, "removing template");
    files.remove(template)?;
    for (instance, status) in instances {
        if files.is_managed(&instance) {
            continue;
        }
        let changed = match status.active_state() {
            ActiveState::Active if !is_referenced => systemd.stop(&instance).await.map(drop),
            ActiveState::Failed => systemd.reset_failed(&instance).await,
            _ => Ok(()),
        };
        changed.map_err(|error| systemd_failure("stop", &error))?;
    }
    Ok(())
}
