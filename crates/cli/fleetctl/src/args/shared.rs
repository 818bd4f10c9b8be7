//! Options that several commands have.

use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum};

use super::{tilde, values};

/// Output format of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable text.
    Text,
    /// The JSON response of the API.
    Json,
}

/// Options of all tables.
#[derive(Debug, Args)]
pub(crate) struct TableOptions {
    /// Do not shorten machine IDs, hashes and times
    #[arg(short = 'l', long, alias = "l")]
    pub(crate) full: bool,
    /// Do not print the header
    #[arg(long)]
    pub(crate) no_legend: bool,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
}

/// SSH options, which every command accepts.
#[derive(Debug, Args)]
#[command(next_help_heading = "SSH options")]
pub(crate) struct SshOptions {
    /// Connect to the API and to machines through this SSH bastion: [USER@]HOST[:PORT]
    #[arg(long, global = true, value_name = "BASTION")]
    pub(crate) tunnel: Option<String>,
    /// User for SSH logins
    #[arg(long, global = true, value_name = "USER", default_value = "core")]
    ssh_username: String,
    /// Timeout for SSH logins
    #[arg(long, global = true, value_name = "SECONDS", default_value = "10", value_parser = values::seconds)]
    ssh_timeout: f64,
    /// Verify SSH host keys, and ask about unknown ones
    #[arg(long, global = true, value_name = "BOOL", default_value = "true", default_missing_value = "true",
        action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, hide_possible_values = true,
        value_parser = BoolishValueParser::new())]
    strict_host_key_checking: bool,
    /// File with known SSH host keys
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        default_value = "~/.fleetctl/known_hosts"
    )]
    known_hosts_file: String,
    /// Whether the command line or the environment has an option of [`Self::IDS`].
    #[arg(skip)]
    pub(crate) is_given: bool,
}

impl SshOptions {
    /// The options that choose how to log in.
    pub(crate) const IDS: [&str; 4] = [
        "tunnel",
        "ssh_username",
        "strict_host_key_checking",
        "known_hosts_file",
    ];

    /// The value of `--tunnel`, unless it is empty.
    pub(crate) fn bastion(&self) -> Option<&str> {
        self.tunnel.as_deref().filter(|host| !host.is_empty())
    }

    pub(crate) fn to_login(&self) -> ssh::Options {
        ssh::Options {
            bastion: self.tunnel.clone(),
            user: self.ssh_username.clone(),
            timeout: Duration::from_secs_f64(self.ssh_timeout),
            check_host_keys: self.strict_host_key_checking,
            known_hosts: tilde::expand(&self.known_hosts_file),
        }
    }
}

/// The SSH port of a machine.
#[derive(Debug, Args)]
pub(crate) struct SshPort {
    /// SSH port of the machine
    #[arg(long, value_name = "PORT", default_value = "22")]
    pub(crate) ssh_port: u16,
}

/// How to treat unit files that the cluster already has.
#[derive(Debug, Args)]
pub(crate) struct FileOptions {
    /// Replace units whose local unit file differs
    #[arg(long)]
    pub(crate) replace: bool,
    #[arg(long, hide = true)]
    sign: bool,
}

/// How long a command waits.
#[derive(Debug, Args)]
pub(crate) struct Blocking {
    /// Wait at most N times 2 seconds [default: no limit]
    #[arg(
        long,
        value_name = "N",
        default_value = "0",
        hide_default_value = true,
        allow_negative_numbers = true
    )]
    pub(crate) block_attempts: i64,
    /// Return immediately
    #[arg(long)]
    pub(crate) no_block: bool,
}

/// The options of [`Blocking`] on commands that do not wait.
#[derive(Debug, Args)]
pub(crate) struct IgnoredBlocking {
    #[arg(long, hide = true, allow_negative_numbers = true)]
    block_attempts: Option<i64>,
    #[arg(long, hide = true)]
    no_block: bool,
}

/// Arguments that are accepted and ignored, as in fleet 1.0.
#[derive(Debug, Args)]
pub(crate) struct Ignored {
    #[arg(hide = true)]
    ignored: Vec<String>,
}
