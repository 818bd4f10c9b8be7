//! The paths that no option sets: those of the machine, or of the user whose systemd fleetd works
//! with.
//!
//! A user's paths follow the XDG base directory specification, next to those of systemd.

use std::path::PathBuf;

use address::AddressFiles;
use agent::{Directories, Podman};
use anyhow::{Context, bail};
use dns::NameFiles;
use fence_guard::GuardFiles;

use crate::config::Config;
use crate::machine::MachineFacts;

/// The directory with the certificate of a member, unless fleetd runs for a user.
pub(crate) const IDENTITY: &str = "/var/lib/fleet/identity";

/// Paths that no option sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    /// The lock that allows one fleetd on each machine, or for each user.
    pub lock: PathBuf,
    /// The API's socket if systemd passes none.
    pub api_socket: PathBuf,
    /// The machine's certificate, from `fleetctl cluster init` or `join`.
    pub identity: PathBuf,
    /// The certificate of the cluster's CA, for applications.
    pub authority: PathBuf,
    /// The embedded store's socket, for `etcdctl`.
    pub store_socket: PathBuf,
    /// Those of the agent. A user has no directory for DNS names.
    pub directories: Directories,
}

impl Paths {
    /// The files through which fleetd tells the fence guard of its lease.
    pub(crate) fn guard_files(&self) -> GuardFiles {
        GuardFiles {
            runtime_units: self.directories.runtime_units.clone(),
            drop_ins: self.directories.units.clone(),
        }
    }

    /// The files that describe this machine.
    pub(crate) fn machine_facts(&self) -> MachineFacts {
        MachineFacts {
            unit_addresses: AddressFiles::new(&self.directories.addresses),
            ..MachineFacts::default()
        }
    }

    /// Returns the paths for a configuration. With `systemd_user`, it also moves the directories
    /// that are at their defaults to the user's.
    ///
    /// # Errors
    /// `XDG_RUNTIME_DIR` or `HOME` is not set.
    pub fn resolve(
        config: &mut Config,
        environment: impl Fn(&str) -> Option<PathBuf>,
    ) -> anyhow::Result<Paths> {
        if !config.systemd_user {
            return Ok(Paths {
                lock: "/run/fleet/fleetd.lock".into(),
                api_socket: crate::sockets::DEFAULT_SOCKET.into(),
                identity: IDENTITY.into(),
                authority: "/run/fleet/ca.pem".into(),
                store_socket: "/run/fleet/store.sock".into(),
                directories: Directories {
                    units: config.units_directory.clone(),
                    receipts: config.state_directory.clone(),
                    names: Some(NameFiles::new("/run/fleet/names")),
                    network: Some(network::NetworkFiles),
                    ..Directories::default()
                },
            });
        }
        let Some(runtime_dir) = environment("XDG_RUNTIME_DIR") else {
            bail!(
                "option systemd_user: XDG_RUNTIME_DIR is not set: run fleetd as a service of the user's systemd"
            );
        };
        let home = environment("HOME").context("option systemd_user: HOME is not set")?;
        let config_home = environment("XDG_CONFIG_HOME").unwrap_or_else(|| home.join(".config"));
        let state_home = environment("XDG_STATE_HOME").unwrap_or_else(|| home.join(".local/state"));
        let defaults = Config::default();
        if config.units_directory == defaults.units_directory {
            config.units_directory = config_home.join("systemd/user");
        }
        if config.state_directory == defaults.state_directory {
            config.state_directory = state_home.join("fleet/units");
        }
        if config.store_dir == defaults.store_dir {
            config.store_dir = state_home.join("fleet/store");
        }
        if config.content_dir == defaults.content_dir {
            config.content_dir = state_home.join("fleet/contents");
        }
        Ok(Paths {
            lock: runtime_dir.join("fleet/fleetd.lock"),
            api_socket: runtime_dir.join("fleet.sock"),
            identity: state_home.join("fleet/identity"),
            authority: runtime_dir.join("fleet/ca.pem"),
            store_socket: runtime_dir.join("fleet/store.sock"),
            directories: Directories {
                units: config.units_directory.clone(),
                receipts: config.state_directory.clone(),
                revision: None,
                marks: runtime_dir.join("fleet/launched"),
                runtime_units: runtime_dir.join("systemd/user"),
                credentials: runtime_dir.join("fleet/credentials"),
                addresses: runtime_dir.join("fleet/addresses"),
                files: state_home.join("fleet/files"),
                data: state_home.join("fleet/data"),
                podman: Podman::in_directory(&state_home.join("fleet")),
                names: None,
                network: None,
            },
        })
    }
}

/// Reads a path from the environment. The specification says to ignore relative ones.
pub fn from_environment(variable: &str) -> Option<PathBuf> {
    let path = PathBuf::from(std::env::var_os(variable)?);
    path.is_absolute().then_some(path)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;

    use super::*;

    fn environment(variable: &str) -> Option<PathBuf> {
        match variable {
            "XDG_RUNTIME_DIR" => Some("/run/user/500".into()),
            "HOME" => Some("/home/core".into()),
            "XDG_STATE_HOME" => Some("/srv/state".into()),
            _ => None,
        }
    }

    #[test]
    fn system_service_uses_the_paths_of_fleet_1_0() {
        let mut config = Config::default();
        let paths = Paths::resolve(&mut config, |_| None).unwrap();
        assert_eq!(config, Config::default());
        assert_eq!(paths.api_socket, Path::new("/var/run/fleet.sock"));
    }

    #[test]
    fn user_service_uses_the_directories_of_the_user_unless_options_set_others() {
        let mut config = Config {
            systemd_user: true,
            store_dir: "/data/store".into(),
            ..Config::default()
        };
        let paths = Paths::resolve(&mut config, environment).unwrap();
        assert_eq!(
            config.units_directory,
            Path::new("/home/core/.config/systemd/user")
        );
        assert_eq!(config.state_directory, Path::new("/srv/state/fleet/units"));
        assert_eq!(config.store_dir, Path::new("/data/store"));
        assert_eq!(paths.lock, Path::new("/run/user/500/fleet/fleetd.lock"));
        assert_eq!(paths.identity, Path::new("/srv/state/fleet/identity"));
        let store_socket = Path::new("/run/user/500/fleet/store.sock");
        assert_eq!(paths.store_socket, store_socket);
    }

    #[test]
    fn user_service_without_a_runtime_directory_is_refused() {
        let mut config = Config {
            systemd_user: true,
            ..Config::default()
        };
        let error = Paths::resolve(&mut config, |_| None).unwrap_err();
        let expected = "XDG_RUNTIME_DIR is not set";
        assert!(error.to_string().contains(expected), "{error}");
    }
}
