//! Selects the servers to which fleetctl connects, and how it authenticates.
//!
//! The first of these that applies:
//!
//! 1. `--endpoint`
//! 2. the user file of `--cluster`
//! 3. fleetd's socket on this machine, or on the bastion of `--tunnel`
//! 4. the only user file in `~/.config/fleetctl`
//!
//! Commands that work only on the machine on which they run use [`this_machine`].

pub(crate) mod this_machine;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use api_types::warning::WarningKind;
use client::{Address, Credentials, DEFAULT_ENDPOINT, Endpoint, TlsOptions};
use identity::{UserFile, tls};
use nix::unistd::{AccessFlags, access};
use terminal::warnings;

use crate::args::{GlobalOptions, tilde};
use crate::known_members::KnownMembers;

/// The directory of the user files.
const USER_FILES: &str = "~/.config/fleetctl";

/// Servers of one cluster.
pub(crate) struct Servers {
    /// The servers, at least one.
    pub(crate) endpoints: Vec<Endpoint>,
    /// How to authenticate to them.
    pub(crate) credentials: Credentials,
    /// Where to keep the cluster's present members. `None` without a user file.
    pub(crate) known_members: Option<KnownMembers>,
    /// The user file, if the certificate comes from one.
    pub(crate) user_file: Option<PathBuf>,
}

impl Servers {
    /// Selects the servers by the global options.
    ///
    /// # Errors
    /// If an option is invalid, or a user file cannot be read.
    pub(crate) fn select(global: &GlobalOptions) -> anyhow::Result<Self> {
        if let Some(url) = &global.endpoint {
            return Servers::at(global, url);
        }
        if let Some(cluster) = &global.cluster {
            return Servers::of_user_file(&user_file(cluster));
        }
        let has_tunnel = global.ssh.bastion().is_some();
        if has_tunnel || is_writable(&Endpoint::parse(&local_endpoint())?) {
            return Servers::local(global);
        }
        match user_files().as_slice() {
            [] => Servers::local(global),
            [file] => Servers::of_user_file(file),
            files => bail!(
                "{USER_FILES} has several clusters: select one with --cluster {} or FLEETCTL_CLUSTER",
                file_stems(files).join("|")
            ),
        }
    }

    /// Selects the fleetd on this machine, or the server of `--endpoint`. It is private, so that
    /// no command can ignore the other options that name a cluster.
    fn local(global: &GlobalOptions) -> anyhow::Result<Self> {
        let url = global.endpoint.clone().unwrap_or_else(local_endpoint);
        Servers::at(global, &url)
    }

    /// Selects the server at `url`.
    ///
    /// # Errors
    /// If the URL is invalid.
    pub(crate) fn at(global: &GlobalOptions, url: &str) -> anyhow::Result<Self> {
        Ok(Servers {
            endpoints: vec![Endpoint::parse(first_endpoint(url))?],
            credentials: Credentials::Files(TlsOptions {
                ca_file: global.ca_file.clone(),
                cert_file: global.cert_file.clone(),
                key_file: global.key_file.clone(),
                insecure: global.insecure_skip_tls_verify,
            }),
            known_members: None,
            user_file: None,
        })
    }

    /// Selects the members in a user file.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub(crate) fn of_user_file(path: &Path) -> anyhow::Result<Self> {
        let file = UserFile::load(path)?;
        let invalid = || format!("invalid user file {}", path.display());
        let members = file
            .members
            .iter()
            .map(|member| Endpoint::of_member(member));
        let written: Vec<Endpoint> = members.collect::<Result<_, _>>().with_context(invalid)?;
        if written.is_empty() {
            bail!("{} has no members", path.display());
        }
        let known_members = KnownMembers::of(&file);
        let known = known_members.iter().flat_map(|it| it.with(&file.members));
        let mut endpoints: Vec<Endpoint> = Vec::new();
        for endpoint in known
            .filter_map(|member| Endpoint::of_member(&member).ok())
            .chain(written)
        {
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        let config = tls::client_config(&file.ca, Some((&file.certificate, &file.key)), &[]);
        Ok(Servers {
            endpoints,
            credentials: Credentials::Cluster(Arc::new(config.with_context(invalid)?)),
            known_members,
            user_file: Some(path.to_owned()),
        })
    }
}

/// fleetd's socket on a machine. Tests set the variable, so that they never use the real socket.
fn local_endpoint() -> String {
    std::env::var("FLEETCTL_TEST_SOCKET")
        .map_or(DEFAULT_ENDPOINT.to_owned(), |path| format!("unix://{path}"))
}

/// The first of several endpoints, as in fleet 1.0.
fn first_endpoint(endpoints: &str) -> &str {
    let Some((first, _)) = endpoints.split_once(',') else {
        return endpoints;
    };
    warnings::warn(&WarningKind::Deprecated.with_line(format!(
        "WARN: multiple endpoints provided but only the first ({first}) is used"
    )));
    first
}

/// Whether this process may use a unix socket.
fn is_writable(endpoint: &Endpoint) -> bool {
    match &endpoint.address {
        Address::Unix(path) => access(path.as_path(), AccessFlags::W_OK).is_ok(),
        Address::Tcp { .. } => false,
    }
}

/// The path of the user file that `--cluster` selects: a path, or a name in [`USER_FILES`].
fn user_file(cluster: &str) -> PathBuf {
    let path = Path::new(cluster);
    if cluster.contains('/') || path.exists() {
        path.to_owned()
    } else {
        user_directory().join(format!("{cluster}.json"))
    }
}

/// The directory of the user files.
pub(crate) fn user_directory() -> PathBuf {
    tilde::expand(USER_FILES)
}

/// All user files in [`USER_FILES`], by name.
fn user_files() -> Vec<PathBuf> {
    let Ok(entries) = user_directory().read_dir() else {
        return Vec::new();
    };
    let mut files: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension() == Some(OsStr::new("json")))
        .collect();
    files.sort();
    files
}

fn file_stems(files: &[PathBuf]) -> Vec<String> {
    let stems = files.iter().filter_map(|file| file.file_stem());
    stems
        .map(|stem| stem.to_string_lossy().into_owned())
        .collect()
}
