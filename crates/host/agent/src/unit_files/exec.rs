//! The unit files of the services in which `fleetctl exec` runs its commands.

use std::fs;
use std::path::PathBuf;

use systemd::Systemd;
use unitfile::UnitName;

use super::UnitFiles;

/// The beginning of the names of the services and containers.
pub(crate) const PREFIX: &str = "fleet-exec-";

/// Ends the commands of an earlier agent, whose clients have lost their connections.
pub(crate) async fn remove_leftovers(systemd: &dyn Systemd, files: &UnitFiles) {
    let entries = fs::read_dir(&files.directories.runtime_units).into_iter();
    let names = entries.flatten().flatten().map(|entry| entry.file_name());
    let names = names.filter_map(|name| UnitName::parse(name.to_str()?).ok());
    let is_leftover =
        |name: &UnitName| name.as_str().starts_with(PREFIX) && !files.is_managed(name);
    for service in Vec::from_iter(names.filter(is_leftover)) {
        if systemd.stop(&service).await.is_ok() {
            remove_service(files, &service);
        }
    }
}

pub(crate) fn service_path(files: &UnitFiles, service: &UnitName) -> PathBuf {
    files.directories.runtime_units.join(service.as_str())
}

pub(crate) fn remove_service(files: &UnitFiles, service: &UnitName) {
    if let Err(error) = fs::remove_file(service_path(files, service)) {
        tracing::warn!(%service, %error, "cannot remove unit file");
    }
}
