//! Installs and removes [Flotilla's own services](model::own_service) on this machine.
//!
//! It uses systemctl, because the network must be up before fleetd connects to anything.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use model::own_service::{ALL, Lifetime, OnChange, OwnService};
use os::program::Run;
use os::{command, file};

/// The directory of the unit files that survive a reboot.
pub const LASTING_DIRECTORY: &str = "/etc/systemd/system";
/// The directory of the other unit files.
pub const RUNTIME_DIRECTORY: &str = "/run/systemd/system";

/// Maximum time for a reload, or for the jobs of one command.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The unit file that this release has for a service.
#[derive(Debug)]
pub struct Definition {
    /// The service's entry in [`model::own_service`], with its name and lifetime.
    pub service: &'static OwnService,
    /// The text. It names the release if each upgrade must restart the service.
    pub text: String,
}

/// Writes unit files, with at most one reload. Begins to restart the running services whose files
/// were replaced, as their [`OnChange`] says.
#[boxed::future]
pub async fn install(definitions: &[Definition]) -> io::Result<()> {
    let (mut replaced, mut must_reload) = (Vec::new(), false);
    for Definition { service, text } in definitions {
        let present = installed_text(service);
        if present.as_ref() == Some(text) {
            continue;
        }
        file::replace_durably(&path(service), text, 0o644)?;
        if present.is_some() {
            replaced.push(*service);
        }
        // systemd finds a new file in `/run` by itself, which saves each boot a reload
        must_reload |= present.is_some() || service.lifetime == Lifetime::Lasting;
    }
    if must_reload {
        systemctl(&["daemon-reload"]).await?;
    }
    let with = |on_change| {
        let services = replaced.iter().copied();
        Vec::from_iter(services.filter(|service| service.on_change == on_change))
    };
    // ignore a failure: systemd refuses to signal a service that it has not loaded
    let _ = for_all(&["kill"], &with(OnChange::Terminate)).await;
    for_all(&["try-restart", "--no-block"], &with(OnChange::Restart)).await
}

/// Stops and removes those of the services that are installed.
#[boxed::future]
pub async fn uninstall(services: &[&OwnService]) -> io::Result<()> {
    let mut installed = services.to_vec();
    installed.retain(|service| is_installed(service));
    if installed.is_empty() {
        return Ok(());
    }
    for_all(&["stop"], &installed).await?;
    for service in installed {
        file::remove(boot_link(service))?;
        file::remove(path(service))?;
    }
    systemctl(&["daemon-reload"]).await
}

/// Stops the services that end with the package.
#[boxed::future]
pub async fn stop_for_removal() -> io::Result<()> {
    let mut services = ALL.to_vec();
    services.retain(|service| service.stops_with_package && is_installed(service));
    for_all(&["stop"], &services).await
}

/// Lets systemd start a service at each boot.
pub fn start_at_boot(service: &OwnService) -> io::Result<()> {
    let link = boot_link(service);
    link.parent().map_or(Ok(()), fs::create_dir_all)?;
    file::replace_link(&link, path(service))
}

/// Creates and starts a transient service. `options` are those of systemd-run(1), and `line` is
/// the program with its arguments.
#[boxed::future]
pub async fn start_transient(
    service: &OwnService,
    options: &[&str],
    properties: &[&str],
    line: &[&Path],
) -> io::Result<()> {
    let mut start = command!(
        "systemd-run",
        "--quiet",
        "--collect",
        "--unit",
        service.name
    );
    start.args(options).args(
        properties
            .iter()
            .map(|property| format!("--property={property}")),
    );
    start.arg("--").args(line).run(TIMEOUT).await.map(drop)
}

/// Whether the machine has the unit file of a service.
pub fn is_installed(service: &OwnService) -> bool {
    path(service).exists()
}

/// The unit file that the machine has for a service.
pub fn installed_text(service: &OwnService) -> Option<String> {
    fs::read_to_string(path(service)).ok()
}

/// Runs systemctl(1).
#[boxed::future]
pub async fn systemctl(arguments: &[&str]) -> io::Result<()> {
    command!("systemctl")
        .args(arguments)
        .run(TIMEOUT)
        .await
        .map(drop)
}

async fn for_all(arguments: &[&str], services: &[&OwnService]) -> io::Result<()> {
    if services.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(services.iter().map(|service| service.name));
    systemctl(&[arguments, &names].concat()).await
}

fn path(service: &OwnService) -> PathBuf {
    let directory = match service.lifetime {
        Lifetime::Lasting => LASTING_DIRECTORY,
        Lifetime::Runtime => RUNTIME_DIRECTORY,
        Lifetime::Transient => "/run/systemd/transient",
    };
    Path::new(directory).join(service.name)
}

fn boot_link(service: &OwnService) -> PathBuf {
    Path::new(LASTING_DIRECTORY)
        .join("multi-user.target.wants")
        .join(service.name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_lists_all_services() {
        let rows = super::ALL.iter().map(|service| {
            let (name, purpose, outage) = (service.name, service.purpose, service.outage);
            format!(
                "| `{name}` | {purpose} | `{}` | {outage} |\n",
                service.state
            )
            .replace("``", "")
        });
        testkit::scenario::check_table("reference/fleetd.md", "Services", &String::from_iter(rows));
    }
}
