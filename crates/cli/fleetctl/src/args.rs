//! The command line: its syntax and the global options. The commands are in [`crate::commands`].

mod environment;
mod legacy_syntax;
mod point_in_time;
mod shared;
pub(crate) mod tilde;
pub(crate) mod usage_error;
pub(crate) mod values;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, Args, CommandFactory, FromArgMatches, Parser};

use crate::commands::Command;
use crate::namespace;
use environment::with_environment;
pub(crate) use point_in_time::PointInTime;
pub(crate) use shared::{
    Blocking, FileOptions, Ignored, IgnoredBlocking, OutputFormat, SshOptions, SshPort,
    TableOptions,
};

const EXAMPLES: &str = "\
Examples:
  fleetctl start hello.service                 submit ./hello.service and start it
  fleetctl start web@{1..5}                    start five instances of ./web@.service
  fleetctl list-units --fields=unit,machine    show where the units run
  fleetctl destroy hello.service               stop and delete a unit
  fleetctl --endpoint http://10.0.0.1:49153 list-machines

Every global option has an environment variable, such as FLEETCTL_ENDPOINT for --endpoint.
Commands can be abbreviated if they remain unique: `fleetctl list-m`.";

/// The layout of the help of a command.
const COMMAND_HELP: &str = "\
{about-with-newline}
{usage-heading} {usage}

{all-args}

Every command also accepts the global options; see fleetctl --help.{after-help}";

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "fleetctl",
    about = concat!("Runs systemd units on a cluster of machines (version ", env!("CARGO_PKG_VERSION"), ")"),
    after_help = EXAMPLES,
    infer_subcommands = true,
    args_override_self = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    /// Global options.
    #[command(flatten)]
    pub(crate) global: GlobalOptions,
    /// The command. Without one, fleetctl prints its help.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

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
    #[arg(long, global = true, value_name = "NAME", value_parser = namespace::Choice::parse)]
    pub(crate) namespace: Option<namespace::Choice>,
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

impl Cli {
    /// Parses the command line and the environment.
    ///
    /// # Errors
    /// A usage error, or the help that was asked for.
    pub(crate) fn parse_args(args: impl Iterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut definition = Self::definition();
        let normalized = legacy_syntax::normalize(args, &definition);
        let mut matches = definition.try_get_matches_from_mut(&normalized)?;
        let choice = matches.get_one::<namespace::Choice>("namespace");
        if choice.is_some_and(namespace::Choice::enter) {
            // the parsers of sets and credentials add the prefix
            matches = definition.try_get_matches_from_mut(&normalized)?;
        }
        let mut cli = Cli::from_arg_matches(&matches)?;
        let is_on_command_line =
            |option| matches.value_source(option) == Some(ValueSource::CommandLine);
        if is_on_command_line("cluster") && !is_on_command_line("endpoint") {
            // --cluster overrides FLEETCTL_ENDPOINT
            cli.global.endpoint = None;
        }
        Ok(cli)
    }

    /// The definition of the command line. The help of a command leaves out the global options.
    pub(crate) fn definition() -> clap::Command {
        let mut definition = Cli::plain_definition();
        // adds the global options to the commands, where they can then be hidden
        definition.build();
        definition.mut_subcommands(with_short_help)
    }

    /// The definition for manual pages and completions.
    pub(crate) fn plain_definition() -> clap::Command {
        Cli::command()
            .mut_args(|arg| with_environment(with_bool_value(arg)))
            .mut_subcommands(with_bool_values)
    }
}

/// Leaves the global options out of the help of a command.
fn with_short_help(command: clap::Command) -> clap::Command {
    command
        .help_template(COMMAND_HELP)
        .mut_args(|arg| {
            let is_hidden = arg.is_hide_set() || arg.is_global_set();
            arg.hide(is_hidden)
        })
        .mut_subcommands(with_short_help)
}

/// Applies [`with_bool_value`] to the options of a command.
fn with_bool_values(command: clap::Command) -> clap::Command {
    command
        .mut_args(with_bool_value)
        .mut_subcommands(with_bool_values)
}

/// Lets a boolean option take a value, as in fleet 1.0: `--full`, `--full=true`, `--full=false`.
fn with_bool_value(arg: Arg) -> Arg {
    if !matches!(arg.get_action(), ArgAction::SetTrue) || arg.get_id() == "version" {
        return arg;
    }
    arg.action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .default_value("false")
        .hide_default_value(true)
        .hide_possible_values(true)
        .value_name("BOOL")
        .value_parser(BoolishValueParser::new())
}
