//! Creates and removes the links of `[Install]` sections.
//!
//! systemd does this on request. From version 255 on, it then reports for every unit that it needs a
//! daemon-reload, and `systemctl status` warns everywhere. Therefore `systemctl` changes the links
//! there by itself: with `--root=/` it does not involve systemd.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

use os::command;
use os::program::Run;
use unitfile::UnitName;
use zbus::wire::Type;

use crate::connection::{MANAGER, MANAGER_PATH};
use crate::dbus::{DbusSystemd, as_strs};
use crate::{Bus, SystemdError};

/// The first version of systemd that reports all units as outdated after it has changed a link.
const OUTDATES_ALL_UNITS: u32 = 255;

/// Maximum time to change the links of thousands of units.
const TIMEOUT: Duration = Duration::from_secs(600);

/// A change that `EnableUnitFiles` reports: `symlink` or `unlink`, the link, and its destination.
#[derive(serde::Deserialize, Type)]
struct LinkChange {
    operation: String,
    link: String,
    _destination: String,
}

impl DbusSystemd {
    /// Implements [`Systemd::enable`](super::Systemd::enable).
    pub(crate) async fn create_links(
        &self,
        names: &[UnitName],
    ) -> Result<Vec<PathBuf>, SystemdError> {
        if self.outdates_all_units().await? {
            let printed = run_systemctl(&["--force", "enable"], &as_strs(names)).await?;
            return Ok(printed.lines().filter_map(parse_created).collect());
        }
        let (runtime, force) = (true, true);
        let arguments = (as_strs(names), runtime, force);
        let (_, changes): (bool, Vec<LinkChange>) =
            self.call_manager("EnableUnitFiles", &arguments).await?;
        let created = changes
            .into_iter()
            .filter(|change| change.operation == "symlink");
        Ok(created.map(|change| change.link.into()).collect())
    }

    /// Implements [`Systemd::disable`](super::Systemd::disable).
    pub(crate) async fn remove_links(&self, names: &[UnitName]) -> Result<(), SystemdError> {
        if self.outdates_all_units().await? {
            return run_systemctl(&["disable"], &as_strs(names)).await.map(drop);
        }
        let runtime = true;
        let arguments = (as_strs(names), runtime);
        let _: Vec<LinkChange> = self.call_manager("DisableUnitFiles", &arguments).await?;
        Ok(())
    }

    /// Implements [`Systemd::link`](super::Systemd::link).
    pub(crate) async fn link_files(&self, files: &[PathBuf]) -> Result<(), SystemdError> {
        if self.outdates_all_units().await? {
            return run_systemctl(&["link"], files).await.map(drop);
        }
        let paths: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
        let (runtime, force) = (true, false);
        let arguments = (paths, runtime, force);
        let _: Vec<LinkChange> = self.call_manager("LinkUnitFiles", &arguments).await?;
        Ok(())
    }

    async fn outdates_all_units(&self) -> Result<bool, SystemdError> {
        // systemctl cannot change a user's links by itself
        if self.bus() == Bus::User {
            return Ok(false);
        }
        let connection = self.connection_name().unwrap_or_default();
        let known = self.version.lock().await.clone();
        if let Some((_, version)) = known.filter(|(known, _)| *known == connection) {
            return Ok(version >= OUTDATES_ALL_UNITS);
        }
        let version: String = self.property(MANAGER_PATH, MANAGER, "Version").await?;
        let version = major_version(&version);
        *self.version.lock().await = Some((connection, version));
        Ok(version >= OUTDATES_ALL_UNITS)
    }
}

/// Returns the number at the beginning of a version such as `257.9-1` or `v259`; 0 if there is none.
fn major_version(version: &str) -> u32 {
    let number = version.trim_start_matches('v');
    let end = number.find(|char: char| !char.is_ascii_digit());
    number[..end.unwrap_or(number.len())].parse().unwrap_or(0)
}

/// Runs a command of systemctl that changes links until the next reboot. Returns what it prints.
async fn run_systemctl(
    command: &[&str],
    names: &[impl AsRef<OsStr>],
) -> Result<String, SystemdError> {
    let mut systemctl = command!("systemctl", "--root=/", "--runtime");
    systemctl
        .args(command)
        .arg("--")
        .args(names)
        .env("LC_ALL", "C");
    let run = async { systemctl.start()?.wait(TIMEOUT).await };
    let ended = run.await.map_err(|error| SystemdError::Unreachable {
        operation: "systemctl",
        source: zbus::Error::InputOutput(error.into()),
    })?;
    if ended.status.success() {
        return Ok(ended.errors);
    }
    Err(SystemdError::Refused {
        name: "systemctl".to_owned(),
        message: ended.message(),
    })
}

/// Returns the link that a line such as `Created symlink 'LINK' -> 'FILE'.` names. Some versions omit
/// the quotation marks.
fn parse_created(line: &str) -> Option<PathBuf> {
    let (link, _) = line.strip_prefix("Created symlink ")?.split_once(" -> ")?;
    Some(link.trim_matches('\'').into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_of_each_distribution_is_understood() {
        for (version, number) in [
            ("247.3-7+deb11u5", 247),
            ("257.13-1~deb13u1", 257),
            ("v259", 259),
            ("252-55.el9_7.2", 252),
            ("", 0),
        ] {
            assert_eq!(major_version(version), number);
        }
    }

    #[test]
    fn created_link_is_parsed_with_and_without_quotation_marks() {
        let link = Some(PathBuf::from(
            "/run/systemd/system/a.target.wants/b.service",
        ));
        let quoted = "Created symlink '/run/systemd/system/a.target.wants/b.service' -> '/b'.";
        assert_eq!(parse_created(quoted), link);
        assert_eq!(parse_created(&quoted.replace('\'', "")), link);
        assert_eq!(parse_created("Removed '/b'."), None);
    }
}
