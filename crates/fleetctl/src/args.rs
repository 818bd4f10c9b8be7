//! The command line: options, commands and their help.

mod apply;
mod cluster;
mod credential;
mod environment;
mod events;
mod help;
mod legacy_syntax;
mod machines;
mod point_in_time;
mod query;
mod remote;
pub(crate) mod tilde;
mod transfer;
mod units;
pub(crate) mod usage_error;
mod values;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, Args, CommandFactory, FromArgMatches, Parser, Subcommand};

pub(crate) use apply::{Apply, Check, Scale};
pub(crate) use cluster::{
    Backup, ClusterCommand, ClusterOptions, Init, Join, LocalPaths, Recover, RemoveMember, Restore,
    Status as ClusterStatus, Token, User, UserAdd, UserCommand,
};
pub(crate) use credential::{Credential, CredentialCommand, CredentialList, CredentialSet};
use environment::with_environment;
pub(crate) use events::Events;
pub(crate) use machines::{
    Cordon, Drain, Fence, FenceTest, Forget, Move, Rebalance, Uncordon, WhatIf,
};
pub(crate) use point_in_time::PointInTime;
pub(crate) use query::{
    ListEndpoints, ListMachines, ListUnitFiles, ListUnits, OutputFormat, Runs, TableOptions, Why,
};
pub(crate) use remote::{Journal, Restart, Ssh, SshOptions, Status};
pub(crate) use transfer::{Export, Import, NewState};
pub(crate) use units::{Blocking, Cat, History, LoadStart, StopUnload, Submit, Undo};

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "fleetctl",
    about = concat!("Runs systemd units on a cluster of machines (version ", env!("CARGO_PKG_VERSION"), ")"),
    after_help = help::EXAMPLES,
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

/// The commands, as the help lists them.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Submit unit files to the cluster
    #[command(after_help = help::SUBMIT_HELP)]
    Submit(Submit),
    /// Schedule units without starting them
    #[command(after_help = help::LOAD_HELP)]
    Load(LoadStart),
    /// Schedule and start units
    #[command(after_help = help::START_HELP)]
    Start(LoadStart),
    /// Stop units; they stay scheduled
    #[command(after_help = help::STOP_HELP)]
    Stop(StopUnload),
    /// Stop and unschedule units; the cluster keeps their unit files
    #[command(aliases = ["u", "un"], after_help = help::UNLOAD_HELP)]
    Unload(StopUnload),
    /// Stop and delete units
    #[command(alias = "d", after_help = help::DESTROY_HELP)]
    Destroy(StopUnload),
    /// Make the cluster run what a directory of unit files describes
    #[command(after_help = help::APPLY_HELP)]
    Apply(Apply),
    /// Find mistakes in unit files, and change nothing
    #[command(after_help = help::CHECK_HELP)]
    Check(Check),
    /// Set the number of instances of a template
    #[command(after_help = help::SCALE_HELP)]
    Scale(Scale),
    /// Restart units, one after the other
    #[command(after_help = help::RESTART_HELP)]
    Restart(Restart),
    /// Show the versions of a unit, with their times and authors
    #[command(after_help = help::HISTORY_HELP)]
    History(History),
    /// Return units to the previous version of their unit file
    #[command(after_help = help::UNDO_HELP)]
    Undo(Undo),
    /// Manage the configuration files and secrets that units read
    #[command(infer_subcommands = true, after_help = help::CREDENTIAL_HELP)]
    Credential(Credential),
    /// Show the systemd status of units
    #[command(after_help = help::STATUS_HELP)]
    Status(Status),
    /// Show the journal of units, from all machines
    #[command(after_help = help::JOURNAL_HELP)]
    Journal(Journal),
    /// Open a shell on a machine, or run a command there
    #[command(after_help = help::SSH_HELP)]
    Ssh(Ssh),
    /// Open the web page of the cluster in a browser
    Ui(crate::commands::ui::Options),
    /// Explain why a unit runs on its machine, or why it is pending
    #[command(after_help = help::WHY_HELP)]
    Why(Why),
    /// Show events of units and machines
    #[command(after_help = help::EVENTS_HELP)]
    Events(Events),
    /// Show the last runs of jobs and their results
    #[command(after_help = help::RUNS_HELP)]
    Runs(Runs),
    /// Print a unit file
    // fleet 1.0 accepts these one-letter aliases
    #[command(alias = "c", after_help = help::CAT_HELP)]
    Cat(Cat),
    /// List units and their states on each machine
    #[command(after_help = "Fields: unit, machine, active, sub, load, hash, address, memory, cpu")]
    ListUnits(ListUnits),
    /// List unit files and their desired states
    #[command(after_help = "Fields: unit, hash, dstate, state, target, global, desc")]
    ListUnitFiles(ListUnitFiles),
    /// List machines
    #[command(after_help = help::LIST_MACHINES_HELP)]
    ListMachines(ListMachines),
    /// List the addresses and ports of running units
    #[command(after_help = help::LIST_ENDPOINTS_HELP)]
    ListEndpoints(ListEndpoints),
    /// Simulate lost, drained or added machines and new units
    #[command(after_help = help::WHAT_IF_HELP)]
    WhatIf(WhatIf),
    /// Keep new units off machines
    #[command(after_help = help::CORDON_HELP)]
    Cordon(Cordon),
    /// Allow new units on machines again
    #[command(after_help = help::UNCORDON_HELP)]
    Uncordon(Uncordon),
    /// Cordon machines and move their units to other machines
    #[command(after_help = help::DRAIN_HELP)]
    Drain(Drain),
    /// Move a unit to another machine, together with the units tied to it
    #[command(after_help = help::MOVE_HELP)]
    Move(Move),
    /// Plan moves that balance the load of the machines, and make them with --apply
    #[command(after_help = help::REBALANCE_HELP)]
    Rebalance(Rebalance),
    /// Give up lost machines and reschedule their units
    #[command(after_help = help::FORGET_HELP)]
    Forget(Forget),
    /// Check how lost machines are switched off
    #[command(subcommand, arg_required_else_help = false)]
    Fence(Fence),
    /// Import the units of another cluster or of an export
    #[command(after_help = help::IMPORT_HELP)]
    Import(Import),
    /// Export all unit files and desired states to a directory
    #[command(after_help = help::EXPORT_HELP)]
    Export(Export),
    /// Create a cluster; manage its members, users and backups
    #[command(infer_subcommands = true, after_help = help::CLUSTER_HELP)]
    Cluster(ClusterOptions),
    /// Print the version
    Version(Ignored),
    /// Connect stdin and stdout to a unix socket; used by --tunnel
    #[command(hide = true)]
    FdForward(FdForward),
    /// Print shell completions
    #[command(after_help = help::COMPLETION_HELP)]
    Completion(Completion),
    /// Write manual pages to a directory
    #[command(hide = true)]
    Man(Man),
    /// Deprecated
    #[command(hide = true)]
    Verify(Ignored),
}

/// Options of `fd-forward`.
#[derive(Debug, Args)]
pub(crate) struct FdForward {
    /// Path of the socket
    pub(crate) sockets: Vec<PathBuf>,
}

/// Options of `completion`.
#[derive(Debug, Args)]
pub(crate) struct Completion {
    /// Shell
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

/// Options of `man`.
#[derive(Debug, Args)]
pub(crate) struct Man {
    /// Directory to write to, such as /usr/local/share/man/man1
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

/// Arguments that are accepted and ignored, as in fleet 1.0.
#[derive(Debug, Args)]
pub(crate) struct Ignored {
    #[arg(hide = true)]
    ignored: Vec<String>,
}

impl Cli {
    /// Parses the command line and the environment.
    ///
    /// # Errors
    /// A usage error, or the help that was asked for.
    pub(crate) fn parse_args(args: impl Iterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut definition = Self::definition();
        let normalized = legacy_syntax::normalize(args, &definition);
        let matches = definition.try_get_matches_from_mut(normalized)?;
        let mut cli = Cli::from_arg_matches(&matches)?;
        let is_on_command_line =
            |option| matches.value_source(option) == Some(ValueSource::CommandLine);
        if is_on_command_line("cluster") && !is_on_command_line("endpoint") {
            // --cluster overrides FLEETCTL_ENDPOINT
            cli.global.endpoint = None;
        }
        match &cli.command {
            Some(Command::Drain(drain)) if drain.no_block && drain.deadline.is_some() => {
                let message = "--deadline needs the command to keep running; drop --no-block";
                Err(definition.error(ErrorKind::ArgumentConflict, message))
            }
            _ => Ok(cli),
        }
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
        .help_template(help::COMMAND_HELP)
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
