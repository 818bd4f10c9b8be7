//! Provides the cluster's DNS names on this machine. No failure here keeps fleetd from running units.

use std::convert::Infallible;
use std::error::Error;

use dns::{NameFiles, NameUnits, follow_resolv_conf, keep_table, publish_zone, wait_until_used};
use futures_util::FutureExt as _;
use model::MachineId;
use records::Registry;
use systemd::{Bus, Systemd, Tools};

use crate::config::Config;
use crate::daemon::TaskGroup;
use crate::paths::Paths;

/// Installs the name servers, and keeps their files up to date until `tasks` are stopped. Removes the
/// servers if the option `dns` is off.
///
/// Returns the files that lead units to the names.
pub(crate) async fn provide(
    config: &Config,
    paths: &Paths,
    machine: &MachineId,
    registry: &Registry,
    systemd: &dyn Systemd,
    tasks: &TaskGroup,
) -> Option<NameFiles> {
    let units = units(config, paths)?;
    let files = units.files.clone();
    let result = if config.dns {
        units.install(systemd).await
    } else {
        units.uninstall().await
    };
    if let Err(error) = result {
        let error: &dyn Error = &error;
        tracing::error!(error, "cannot set up the name servers");
    }
    if !config.dns {
        return None;
    }
    let (of_leader, machine) = (registry.clone(), machine.clone());
    tasks.spawn_supervised("table of names", move || {
        keep_table(of_leader.clone(), machine.clone()).map(Err::<(), _>)
    });
    let (registry, zone_files, conf_files) = (registry.clone(), files.clone(), files.clone());
    let serves_others = !config.dns_listen.is_empty();
    tasks.spawn_supervised("DNS zone", move || {
        keep_zone(registry.clone(), zone_files.clone(), serves_others).map(Err::<(), _>)
    });
    tasks.spawn_supervised("resolv.conf", move || {
        let follow = follow_resolv_conf(Tools::new(Bus::System), conf_files.clone());
        follow.map(|result| result.map(|never| match never {}))
    });
    Some(files)
}

/// The name servers of this machine; none for the fleetd of a user.
pub(crate) fn units(config: &Config, paths: &Paths) -> Option<NameUnits> {
    Some(NameUnits {
        directory: paths.directories.runtime_units.clone(),
        program: os::program::own_program(),
        files: paths.directories.names.clone()?,
        addresses: config.dns_listen.clone(),
    })
}

/// Writes the zone from the first use of the names on. Other machines may ask at any time.
async fn keep_zone(registry: Registry, files: NameFiles, serves_others: bool) -> Infallible {
    if !serves_others && let Err(error) = wait_until_used(&files).await {
        tracing::warn!(%error, "cannot find out whether the names are used: following them at once");
    }
    publish_zone(registry, files).await
}
