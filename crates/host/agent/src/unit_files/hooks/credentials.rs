//! Credentials in memory, for systemd to pass to the units that name them.
//!
//! Each unit has its own copies, because two units may use different versions at the same time. A
//! drop-in names their paths. Otherwise systemd would search its own directories, and start the unit
//! without a credential that is not there. Up to version 250, it does not even search them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use agent_plan::FileState;
use agent_plan::Version;
use model::UnitSpec;
use model::credentials::{EnvironmentFile, UsedCredential, credential_id};
use unitfile::UnitName;

use super::{Contents, Hook};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{FileError, UnitFiles, create_directory, escape_specifiers};

/// The drop-in with the paths of the credentials.
const DROP_IN: DropIn = DropIn::Runtime("zz-fleet-credentials.conf");

/// The drop-in with the environment files. It replaces the list of the unit file, so it comes before
/// the drop-ins of the machine.
const ENVIRONMENT_DROP_IN: DropIn = DropIn::Runtime("00-fleet-environment.conf");

/// The drop-in that names the login of a Quadlet's registries. It outlives a reboot, unlike the login.
const LOGIN_DROP_IN: DropIn = DropIn::Lasting("00-fleet-login.conf");
/// The copy of that login. No credential can have this name.
const LOGIN: &str = "podman@login";

/// Where systemd looks for a credential without a path, from version 251 on.
const SYSTEMD_DIRECTORIES: [&str; 4] = [
    "/etc/credstore",
    "/run/credstore",
    "/usr/local/lib/credstore",
    "/usr/lib/credstore",
];
/// Where systemd keeps the credentials that it has received at boot.
const RECEIVED_CREDENTIALS: &str = "/run/credentials/@system";
/// Beside the copies of the credentials: a list of those that systemd has received at boot, such as
/// from a hypervisor. fleet.service writes it, because fleetd cannot read their directory.
const SYSTEM_CREDENTIALS: &str = "system-credentials";

/// The credentials of a unit, by the names in its file.
pub(crate) type Credentials = BTreeMap<String, Credential>;

/// Where a credential comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Credential {
    /// The cluster has this value.
    Cluster(Vec<u8>),
    /// The machine has it at this path, or systemd has received it under this name.
    Machine(PathBuf),
}

pub(super) struct CredentialsHook;

impl Hook for CredentialsHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        let Contents {
            version,
            credentials,
            generated,
        } = *contents;
        let login = generated.and_then(|generated| generated.login.as_deref());
        let mut is_changed = files.write_environment_files(&version.spec, credentials)?;
        is_changed |= files.write_credentials(contents.unit(), credentials)?;
        is_changed |= files.write_login(version, login)?;
        files.remove_unused_values(contents.unit(), credentials)?;
        Ok(is_changed)
    }

    fn is_lacking(&self, files: &UnitFiles, spec: &UnitSpec) -> bool {
        let drop_in = || files.drop_in_path(&spec.names.record, DROP_IN);
        let name = &spec.names.record;
        let lacks_login = spec.requirements.is_quadlet
            && files.drop_in_path(name, LOGIN_DROP_IN).exists()
            && !files.credential_directory(name).join(LOGIN).exists();
        lacks_login || (!spec.credentials.is_empty() && !drop_in().exists())
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_drop_in(unit, LOGIN_DROP_IN)?;
        files.remove_unused_values(unit, &Credentials::new())?;
        files.remove_drop_in(unit, ENVIRONMENT_DROP_IN)?;
        files.remove_drop_in(unit, DROP_IN).map(drop)
    }
}

impl UnitFiles {
    /// Writes the credentials of a unit. Returns whether its drop-in has changed.
    pub(crate) fn write_credentials(
        &self,
        name: &UnitName,
        credentials: &Credentials,
    ) -> Result<bool, FileError> {
        if credentials.is_empty() {
            return self.remove_drop_in(name, DROP_IN);
        }
        let directory = self.credential_directory(name);
        create_directory(&directory, 0o700)?;
        let mut drop_in = "# written by fleetd\n[Service]\n".to_owned();
        for (credential, source) in credentials {
            let path = match source {
                Credential::Cluster(value) => {
                    let path = directory.join(credential);
                    write_secret(&path, value)?;
                    path
                }
                Credential::Machine(path) => path.clone(),
            };
            // writing to a string cannot fail
            let _ = writeln!(
                drop_in,
                "LoadCredential={credential}:{}",
                escape_specifiers(&path)
            );
        }
        self.write_drop_in(name, DROP_IN, &drop_in)
    }

    /// Gives podman's commands in a unit the login of registries. Returns whether its drop-in has
    /// changed.
    fn write_login(&self, version: &Version, login: Option<&[u8]>) -> Result<bool, FileError> {
        let name = &version.spec.names.record;
        let mut variables = version.file.values("Service", "Environment");
        let has_own = variables.any(|variable| variable.contains("REGISTRY_AUTH_FILE="));
        let Some(login) = login.filter(|_| !has_own && !name.is_template()) else {
            return self.remove_drop_in(name, LOGIN_DROP_IN);
        };
        let directory = self.credential_directory(name);
        create_directory(&directory, 0o700)?;
        write_secret(&directory.join(LOGIN), login)?;
        // systemd escapes characters in the names of units with a backslash
        let path = escape_specifiers(&directory.join(LOGIN)).replace('\\', "\\\\");
        let drop_in =
            format!("# written by fleetd\n[Service]\nEnvironment=REGISTRY_AUTH_FILE={path}\n");
        self.write_drop_in(name, LOGIN_DROP_IN, &drop_in)
    }

    /// Lets systemd read the credentials among a unit's environment files. Returns whether it must
    /// reload its files.
    fn write_environment_files(
        &self,
        spec: &UnitSpec,
        credentials: &Credentials,
    ) -> Result<bool, FileError> {
        let name = &spec.names.record;
        if spec.environment_files.is_empty() {
            return self.remove_drop_in(name, ENVIRONMENT_DROP_IN);
        }
        let mut drop_in = "# written by fleetd\n[Service]\nEnvironmentFile=\n".to_owned();
        for file in &spec.environment_files {
            let value = match file {
                EnvironmentFile::Other(value) => value.clone(),
                EnvironmentFile::Credential(credential) => match credentials.get(credential) {
                    Some(Credential::Machine(path)) => {
                        // `join` keeps an absolute path, and completes the bare name of a
                        // credential that systemd has received
                        escape_specifiers(&Path::new(RECEIVED_CREDENTIALS).join(path))
                    }
                    _ => escape_specifiers(&self.credential_directory(name).join(credential)),
                },
            };
            drop_in.extend(["EnvironmentFile=", &value, "\n"]);
        }
        self.write_drop_in(name, ENVIRONMENT_DROP_IN, &drop_in)
    }

    /// The values that the units of this machine have got from the cluster.
    pub(crate) fn credential_values(&self) -> Vec<(UsedCredential, Vec<u8>)> {
        let mut values = Vec::new();
        for (name, found) in self.scan().unwrap_or_default() {
            let FileState::Present(version) = found.file else {
                continue;
            };
            for used in &version.spec.credentials {
                let id = credential_id(&version.file, &used.name);
                let value = fs::read(self.credential_directory(&name).join(id));
                values.extend(value.map(|value| (used.clone(), value)));
            }
        }
        values
    }

    /// Returns where the machine has a credential of its own with this name, as `LoadCredential=`
    /// expects it.
    pub(crate) fn find_machine_credential(&self, credential: &str) -> Option<PathBuf> {
        let list = self
            .directories
            .credentials
            .with_file_name(SYSTEM_CREDENTIALS);
        let system_credentials = fs::read_to_string(list).unwrap_or_default();
        if system_credentials.lines().any(|name| name == credential) {
            return Some(credential.into());
        }
        let mut paths = SYSTEMD_DIRECTORIES
            .iter()
            .map(|directory| Path::new(directory).join(credential));
        paths.find(|path| path.is_file())
    }

    /// Removes the values that a unit with these credentials no longer needs. The others must never
    /// be missing: systemd may restart the unit at any moment.
    fn remove_unused_values(
        &self,
        name: &UnitName,
        credentials: &Credentials,
    ) -> Result<(), FileError> {
        let is_used = |file: &str| match file {
            LOGIN => self.drop_in_path(name, LOGIN_DROP_IN).exists(),
            _ => matches!(credentials.get(file), Some(Credential::Cluster(_))),
        };
        let directory = self.credential_directory(name);
        let (used, unused): (Vec<_>, Vec<_>) = os::file::entries(&directory)
            .partition(|entry| is_used(&entry.file_name().to_string_lossy()));
        for path in unused.iter().map(fs::DirEntry::path) {
            os::file::remove(&path).or_file_error("remove", &path)?;
        }
        if used.is_empty() {
            os::file::remove_all(&directory).or_file_error("remove directory", &directory)?;
        }
        self.remove_from_credstore(name)
    }

    /// Cleans up `/run/credstore`, where release 1.0.0 has put its copies on a machine that has not
    /// rebooted since. A directory there holds secrets, and prevents the start of units with
    /// `ImportCredential=`.
    fn remove_from_credstore(&self, name: &UnitName) -> Result<(), FileError> {
        let Some(runtime_directory) = self.directories.credentials.ancestors().nth(2) else {
            return Ok(());
        };
        let directory = runtime_directory.join("credstore").join(name.as_str());
        os::file::remove_all(&directory).or_file_error("remove directory", &directory)
    }

    fn credential_directory(&self, name: &UnitName) -> PathBuf {
        self.directories.credentials.join(name.as_str())
    }
}

/// Replaces a file that only root can read.
fn write_secret(path: &Path, value: &[u8]) -> Result<(), FileError> {
    os::file::replace_durably(path, value, 0o400).or_file_error("write", path)
}
