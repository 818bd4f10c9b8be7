//! The commands. The file of each has its options, the text below them in its help, and a function
//! that returns the exit code, or an error that `main` prints.

mod apply;
mod cat;
mod check;
mod cluster;
mod completion;
mod cordon;
mod credential;
mod destroy;
mod drain;
mod events;
mod export;
mod fd_forward;
mod fence;
mod forget;
mod handover;
mod history;
mod import;
mod journal;
mod list_endpoints;
mod list_machines;
mod list_unit_files;
mod list_units;
mod load_start;
mod machine_selection;
mod man;
mod move_unit;
mod planned_changes;
mod rebalance;
mod restart;
mod runs;
mod scale;
mod ssh;
mod status;
mod stop_unload;
mod submit;
mod ui;
mod uncordon;
mod undo;
mod unit_changes;
mod verify;
mod version;
mod what_if;
mod why;

use std::process::ExitCode;

use clap::Subcommand;
use fleet::v1;

use crate::args::{Cli, Ignored};
use crate::connect::connect;
use crate::output;
use crate::unit_argument::{UnitArgument, instances_argument, parse_arguments};
use crate::wait::Goal;

/// The commands, as the help lists them.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Submit unit files to the cluster
    #[command(after_help = submit::HELP)]
    Submit(submit::Options),
    /// Schedule units without starting them
    #[command(after_help = load_start::LOAD_HELP)]
    Load(load_start::Options),
    /// Schedule and start units
    #[command(after_help = load_start::START_HELP)]
    Start(load_start::Options),
    /// Stop units; they stay scheduled
    #[command(after_help = stop_unload::STOP_HELP)]
    Stop(stop_unload::Options),
    /// Stop and unschedule units; the cluster keeps their unit files
    #[command(aliases = ["u", "un"], after_help = stop_unload::UNLOAD_HELP)]
    Unload(stop_unload::Options),
    /// Stop and delete units
    #[command(alias = "d", after_help = destroy::HELP)]
    Destroy(stop_unload::Options),
    /// Make the cluster run what a directory of unit files describes
    #[command(after_help = apply::HELP)]
    Apply(apply::Options),
    /// Find mistakes in unit files, and change nothing
    #[command(after_help = check::HELP)]
    Check(check::Options),
    /// Set the number of instances of a template
    #[command(after_help = scale::HELP)]
    Scale(scale::Options),
    /// Restart units, one after the other
    #[command(after_help = restart::HELP)]
    Restart(restart::Options),
    /// Show the versions of a unit, with their times and authors
    #[command(after_help = history::HELP)]
    History(history::Options),
    /// Return units to the previous version of their unit file
    #[command(after_help = undo::HELP)]
    Undo(undo::Options),
    /// Manage the configuration files and secrets that units read
    #[command(infer_subcommands = true, after_help = credential::HELP)]
    Credential(credential::Options),
    /// Show the systemd status of units
    #[command(after_help = status::HELP)]
    Status(status::Options),
    /// Show the journal of units, from all machines
    #[command(after_help = journal::HELP)]
    Journal(journal::Options),
    /// Open a shell on a machine, or run a command there
    #[command(after_help = ssh::HELP)]
    Ssh(ssh::Options),
    /// Open the web page of the cluster in a browser
    Ui(ui::Options),
    /// Explain why a unit runs on its machine, or why it is pending
    #[command(after_help = why::HELP)]
    Why(why::Options),
    /// Show events of units and machines
    #[command(after_help = events::HELP)]
    Events(events::Options),
    /// Show the last runs of jobs and their results
    #[command(after_help = runs::HELP)]
    Runs(runs::Options),
    /// Print a unit file
    // fleet 1.0 accepts these one-letter aliases
    #[command(alias = "c", after_help = cat::HELP)]
    Cat(cat::Options),
    /// List units and their states on each machine
    #[command(after_help = list_units::HELP)]
    ListUnits(list_units::Options),
    /// List unit files and their desired states
    #[command(after_help = list_unit_files::HELP)]
    ListUnitFiles(list_unit_files::Options),
    /// List machines
    #[command(after_help = list_machines::HELP)]
    ListMachines(list_machines::Options),
    /// List the addresses and ports of running units
    #[command(after_help = list_endpoints::HELP)]
    ListEndpoints(list_endpoints::Options),
    /// Simulate lost, drained or added machines and new units
    #[command(after_help = what_if::HELP)]
    WhatIf(what_if::Options),
    /// Keep new units off machines
    #[command(after_help = cordon::HELP)]
    Cordon(cordon::Options),
    /// Allow new units on machines again
    #[command(after_help = uncordon::HELP)]
    Uncordon(uncordon::Options),
    /// Cordon machines and move their units to other machines
    #[command(after_help = drain::HELP)]
    Drain(drain::Options),
    /// Move a unit to another machine, together with the units tied to it
    #[command(after_help = move_unit::HELP)]
    Move(move_unit::Options),
    /// Plan moves that balance the load of the machines, and make them with --apply
    #[command(after_help = rebalance::HELP)]
    Rebalance(rebalance::Options),
    /// Give up lost machines and reschedule their units
    #[command(after_help = forget::HELP)]
    Forget(forget::Options),
    /// Check how lost machines are switched off
    #[command(subcommand, arg_required_else_help = false)]
    Fence(fence::Options),
    /// Import the units of another cluster or of an export
    #[command(after_help = import::HELP)]
    Import(import::Options),
    /// Export all unit files and desired states to a directory
    #[command(after_help = export::HELP)]
    Export(export::Options),
    /// Create a cluster; manage its members, users and backups
    #[command(infer_subcommands = true, after_help = cluster::HELP)]
    Cluster(cluster::Options),
    /// Print the version
    Version(Ignored),
    /// Connect stdin and stdout to a unix socket; used by --tunnel
    #[command(hide = true)]
    FdForward(fd_forward::Options),
    /// Print shell completions
    #[command(after_help = completion::HELP)]
    Completion(completion::Options),
    /// Write manual pages to a directory
    #[command(hide = true)]
    Man(man::Options),
    /// Deprecated
    #[command(hide = true)]
    Verify(Ignored),
}

/// Runs the command that the command line selects.
///
/// # Errors
/// If the command fails. The error has not been printed.
pub(crate) async fn run(cli: &Cli) -> anyhow::Result<ExitCode> {
    if cli.global.debug {
        tracing_subscriber::fmt()
            .with_writer(std::io::stderr)
            .with_max_level(tracing::Level::DEBUG)
            .init();
    }
    if cli.global.version {
        return Ok(version::run());
    }
    let Some(command) = &cli.command else {
        output::print(&Cli::definition().render_long_help().to_string());
        return Ok(ExitCode::SUCCESS);
    };
    let cluster = || connect(&cli.global);
    let client = async || anyhow::Ok(cluster().await?.client);
    match command {
        Command::Submit(options) => submit::run(&client().await?, options).await,
        Command::Load(options) => load_start::run(&client().await?, Goal::Loaded, options).await,
        Command::Start(options) => load_start::run(&client().await?, Goal::Started, options).await,
        Command::Stop(options) => stop_unload::run(&client().await?, Goal::Stopped, options).await,
        Command::Unload(options) => {
            stop_unload::run(&client().await?, Goal::Unloaded, options).await
        }
        Command::Destroy(options) => destroy::run(&client().await?, options).await,
        Command::Apply(options) => apply::run(&client().await?, options).await,
        Command::Check(options) => check::run(&client().await?, options).await,
        Command::Scale(options) => scale::run(&client().await?, options).await,
        Command::Restart(options) => restart::run(&client().await?, options).await,
        Command::History(options) => history::run(&client().await?, options).await,
        Command::Runs(options) => runs::run(&client().await?, options).await,
        Command::ListEndpoints(options) => list_endpoints::run(&client().await?, options).await,
        Command::Undo(options) => undo::run(&client().await?, options).await,
        Command::Credential(options) => credential::run(&client().await?, options).await,
        Command::Status(options) => status::run(&cluster().await?, options).await,
        Command::Journal(options) => journal::run(&cluster().await?, options).await,
        Command::Ssh(options) => ssh::run(&cluster().await?, options).await,
        Command::Ui(options) => ui::run(client().await?, options).await,
        Command::Why(options) => why::run(&client().await?, options).await,
        Command::Events(options) => events::run(&client().await?, options).await,
        Command::Cat(options) => cat::run(&client().await?, options).await,
        Command::ListUnits(options) => list_units::run(&client().await?, options).await,
        Command::ListUnitFiles(options) => list_unit_files::run(&client().await?, options).await,
        Command::ListMachines(options) => list_machines::run(&client().await?, options).await,
        Command::WhatIf(options) => what_if::run(&client().await?, options).await,
        Command::Cordon(options) => cordon::run(&client().await?, options).await,
        Command::Uncordon(options) => uncordon::run(&client().await?, options).await,
        Command::Drain(options) => drain::run(&client().await?, options).await,
        Command::Move(options) => move_unit::run(&client().await?, options).await,
        Command::Rebalance(options) => rebalance::run(&client().await?, options).await,
        Command::Forget(options) => forget::run(&client().await?, options).await,
        Command::Fence(command) => fence::run(&client().await?, command).await,
        Command::Export(options) => export::run(&client().await?, options).await,
        Command::Import(options) => import::run(&cli.global, options).await,
        Command::Cluster(options) => cluster::run(&cli.global, options).await,
        Command::Version(_) => Ok(version::run()),
        Command::FdForward(options) => fd_forward::run(options).await,
        Command::Completion(options) => Ok(completion::run(options.shell)),
        Command::Man(options) => man::run(&options.directory),
        Command::Verify(_) => Ok(verify::run()),
    }
}

/// Parses unit arguments. Prints a message and returns `None` if there are none.
fn unit_arguments(texts: &[String]) -> Option<Vec<UnitArgument>> {
    if texts.is_empty() {
        output::eprint("No units given");
        return None;
    }
    Some(parse_arguments(texts))
}

/// Whether a unit is or should be on a machine. Patterns select only such units to stop or restart.
fn is_scheduled(unit: &v1::Unit) -> bool {
    unit.desired_state != "inactive"
}

/// Prints how `command` reaches the instances of a template, if `unit` is one.
fn suggest_instances(command: &str, unit: &str) {
    if let Some(instances) = instances_argument(unit) {
        output::eprint(&format!(
            "{unit} is a template; \"fleetctl {command} {instances}\" selects its instances"
        ));
    }
}

/// Exit code 0 or 1.
fn exit_code(succeeded: bool) -> ExitCode {
    if succeeded {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
