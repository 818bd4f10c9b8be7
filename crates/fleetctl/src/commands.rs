//! The commands. Each returns the exit code, or an error that `main` prints.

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
pub(crate) mod ui;
mod uncordon;
mod undo;
mod unit_changes;
mod verify;
mod version;
mod what_if;
mod why;

use std::process::ExitCode;

use fleet::v1;

use crate::args::{Cli, Command};
use crate::connect::connect;
use crate::output;
use crate::unit_argument::{UnitArgument, instances_argument, parse_arguments};
use crate::wait::Goal;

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
    match command {
        Command::Submit(options) => submit::run(&cluster().await?.client, options).await,
        Command::Load(options) => {
            load_start::run(&cluster().await?.client, Goal::Loaded, options).await
        }
        Command::Start(options) => {
            load_start::run(&cluster().await?.client, Goal::Started, options).await
        }
        Command::Stop(options) => {
            stop_unload::run(&cluster().await?.client, Goal::Stopped, options).await
        }
        Command::Unload(options) => {
            stop_unload::run(&cluster().await?.client, Goal::Unloaded, options).await
        }
        Command::Destroy(options) => destroy::run(&cluster().await?.client, options).await,
        Command::Apply(options) => apply::run(&cluster().await?.client, options).await,
        Command::Check(options) => check::run(&cluster().await?.client, options).await,
        Command::Scale(options) => scale::run(&cluster().await?.client, options).await,
        Command::Restart(options) => restart::run(&cluster().await?.client, options).await,
        Command::History(options) => history::run(&cluster().await?.client, options).await,
        Command::Runs(options) => runs::run(&cluster().await?.client, options).await,
        Command::ListEndpoints(options) => {
            list_endpoints::run(&cluster().await?.client, options).await
        }
        Command::Undo(options) => undo::run(&cluster().await?.client, options).await,
        Command::Credential(options) => credential::run(&cluster().await?.client, options).await,
        Command::Status(options) => status::run(&cluster().await?, options).await,
        Command::Journal(options) => journal::run(&cluster().await?, options).await,
        Command::Ssh(options) => ssh::run(&cluster().await?, options).await,
        Command::Ui(options) => ui::run(cluster().await?.client, options).await,
        Command::Why(options) => why::run(&cluster().await?.client, options).await,
        Command::Events(options) => events::run(&cluster().await?.client, options).await,
        Command::Cat(options) => cat::run(&cluster().await?.client, options).await,
        Command::ListUnits(options) => list_units::run(&cluster().await?.client, options).await,
        Command::ListUnitFiles(options) => {
            list_unit_files::run(&cluster().await?.client, options).await
        }
        Command::ListMachines(options) => {
            list_machines::run(&cluster().await?.client, options).await
        }
        Command::WhatIf(options) => what_if::run(&cluster().await?.client, options).await,
        Command::Cordon(options) => cordon::run(&cluster().await?.client, options).await,
        Command::Uncordon(options) => uncordon::run(&cluster().await?.client, options).await,
        Command::Drain(options) => drain::run(&cluster().await?.client, options).await,
        Command::Move(options) => move_unit::run(&cluster().await?.client, options).await,
        Command::Rebalance(options) => rebalance::run(&cluster().await?.client, options).await,
        Command::Forget(options) => forget::run(&cluster().await?.client, options).await,
        Command::Fence(command) => fence::run(&cluster().await?.client, command).await,
        Command::Export(options) => export::run(&cluster().await?.client, options).await,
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
