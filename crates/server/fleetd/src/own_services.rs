//! Gives the services that another release has installed the unit files of this release.

use systemd::own_services::{install, is_installed};

use crate::config::Config;
use crate::paths::Paths;

/// Updates all installed services with one reload of systemd, which takes seconds on a busy machine.
/// Call this before fleetd is ready: needrestart runs as soon as the package manager has restarted it.
pub(crate) async fn upgrade(config: &Config, paths: &Paths) {
    let directories = &paths.directories;
    let (Some(network), Some(names)) = (directories.network, crate::dns::units(config, paths))
    else {
        return;
    };
    let features = [
        directories.definitions(),
        network::definitions(network),
        names.definitions(),
        front::definitions(),
    ];
    let mut definitions = Vec::from_iter(features.into_iter().flatten());
    definitions.retain(|definition| is_installed(definition.service));
    if let Err(error) = install(&definitions).await {
        tracing::error!(%error, "cannot update Flotilla's own services");
    }
}
