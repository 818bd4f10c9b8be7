//! Makes new unit files known to systemd and creates their `[Install]` links.

use std::path::PathBuf;

use systemd::Systemd;
use unitfile::UnitName;

use super::{FileChange, FileChanges};
use crate::failure::{Failure, with_causes};
use crate::unit_files::UnitFiles;

/// Creates the links of all files that were written, and returns those that are new.
pub(super) async fn create_links(
    systemd: &impl Systemd,
    files: &UnitFiles,
    in_unit_path: bool,
    changes: &mut FileChanges,
) -> Vec<PathBuf> {
    let written: Vec<UnitName> = changes
        .iter()
        .filter(|(_, change)| matches!(change, Ok(FileChange::Written { .. })))
        .map(|(name, _)| name.clone())
        .collect();
    if !in_unit_path {
        link_into_unit_path(systemd, files, changes, &written).await;
    }
    let installable: Vec<UnitName> = written
        .into_iter()
        .filter(|name| !name.is_template() && files.has_install_section(name))
        .collect();
    enable(systemd, changes, &installable).await
}

async fn link_into_unit_path(
    systemd: &impl Systemd,
    files: &UnitFiles,
    changes: &mut FileChanges,
    written: &[UnitName],
) {
    for name in written {
        if let Err(error) = systemd.link(&[files.path(name)]).await {
            let failure = Failure::of_systemd("link", &error);
            changes.insert(name.clone(), Err(failure));
        }
    }
}

async fn enable(
    systemd: &impl Systemd,
    changes: &mut FileChanges,
    names: &[UnitName],
) -> Vec<PathBuf> {
    if names.is_empty() {
        return Vec::new();
    }
    if let Ok(links) = systemd.enable(names).await {
        return links;
    }
    // one unit can make the call fail for all
    let mut all_links = Vec::new();
    for name in names {
        match systemd.enable(std::slice::from_ref(name)).await {
            Ok(links) => all_links.extend(links),
            // the unit can run without its links
            Err(error) => {
                if let Some(Ok(FileChange::Written {
                    install_problem, ..
                })) = changes.get_mut(name)
                {
                    *install_problem = Some(format!("enable failed: {}", with_causes(&error)));
                }
            }
        }
    }
    all_links
}
