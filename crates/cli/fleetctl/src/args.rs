//! The global options, and the options and values that several commands share.

pub(crate) mod help;

mod shared;
pub(crate) mod tilde;
pub(crate) mod values;

use std::path::PathBuf;

use api_types::warning::WarningKind;
use clap::Args;
use client::NamespaceChoice;

pub(crate) use shared::{
    Blocking, FileOptions, Ignored, IgnoredBlocking, OutputFormat, SshOptions, SshPort,
    TableOptions,
};

/// Options that are accepted before and after any command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalOptions {
    /// API endpoint: unix:///PATH, http://HOST:PORT or https://HOST:PORT [default:
    /// unix:///var/run/fleet.sock]
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// User file from `fleetctl cluster user add`: a path, or NAME for ~/.config/fleetctl/NAME.json
    #[arg(long, global = true, value_name = "FILE|NAME")]
    pub(crate) cluster: Option<String>,
    /// Namespace of the units, sets and credentials, such as staging [default: none]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) namespace: Option<NamespaceChoice>,
    /// Refuse the command if it gets a warning
    #[arg(long, global = true)]
    pub(crate) strict: bool,
    /// Warnings to accept; --strict prints their names
    #[arg(long, global = true, value_name = "NAME,...", value_delimiter = ',')]
    #[arg(value_parser = values::warning(), hide_possible_values = true)]
    pub(crate) allow: Vec<WarningKind>,
    /// CA certificates to trust instead of the system's (PEM)
    #[arg(long, global = true, value_name = "FILE", alias = "etcd-cafile")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", alias = "etcd-certfile")]
    pub(crate) cert_file: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", alias = "etcd-keyfile")]
    pub(crate) key_file: Option<PathBuf>,
    /// Accept any server certificate
    #[arg(long, global = true)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// Timeout for connecting, and for the first bytes of a response
    #[arg(long, global = true, value_name = "SECONDS", default_value = "3", value_parser = values::seconds)]
    pub(crate) request_timeout: f64,
    /// Print every API request on stderr
    #[arg(long, global = true)]
    pub(crate) debug: bool,
    /// Print the version
    #[arg(short = 'v', long, global = true)]
    pub(crate) version: bool,
    /// SSH options.
    #[command(flatten)]
    pub(crate) ssh: SshOptions,
    /// Hidden options of fleet 1.0.
    #[command(flatten)]
    pub(crate) legacy: LegacyOptions,
}

/// Options of fleet 1.0 that are accepted for scripts.
#[derive(Debug, Args)]
pub(crate) struct LegacyOptions {
    /// Must be `API`.
    #[arg(long, global = true, hide = true, default_value = "API")]
    pub(crate) driver: String,
    #[arg(long, global = true, hide = true)]
    etcd_key_prefix: Option<String>,
    #[arg(long, global = true, hide = true)]
    experimental_api: bool,
}
