//! The commands. The file of each has its options, its help, and a function that returns the exit
//! code, or an error that `main` prints.

mod apply;
mod cat;
mod check;
mod cluster;
mod completion;
mod convert;
mod cordon;
mod credential;
mod destroy;
mod diff;
mod drain;
mod events;
mod exec;
mod export;
mod fd_forward;
mod fence;
mod forget;
mod history;
mod import;
mod journal;
mod list_domains;
mod list_endpoints;
mod list_machines;
mod list_sets;
mod list_unit_files;
mod list_units;
mod load_start;
mod man;
mod move_unit;
mod operations;
mod options;
mod promote;
mod rebalance;
mod reboot;
mod reload;
mod resolve;
mod restart;
mod runs;
mod scale;
mod ssh;
mod status;
mod stop_unload;
mod submit;
mod top;
mod ui;
mod uncordon;
mod undo;
mod verify;
pub(crate) mod version;
mod volume;
mod what_if;
mod why;

use std::io::IsTerminal;
use std::process::ExitCode;

use api_types::v1;
use api_types::warning::WarningKind;
use clap::Subcommand;
use client::{Client, Wording};
use terminal::{output, warnings};

use crate::args::{Blocking, GlobalOptions, Ignored};
use crate::connect::connect;
use crate::unit_argument::{
    UnitArgument, expand_patterns, instances_argument, note_passed_over, parse_arguments, wider,
};
use crate::wait::{self, Goal};

/// The commands. `cli/groups.rs` has their order in the help.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Submit(submit::Options),
    Load(load_start::Load),
    Start(load_start::Start),
    Stop(stop_unload::Stop),
    #[command(aliases = ["u", "un"])]
    Unload(stop_unload::Unload),
    #[command(alias = "d")]
    Destroy(destroy::Destroy),
    Apply(apply::Options),
    Promote(promote::Options),
    Check(check::Options),
    Options(options::Options),
    Convert(convert::Options),
    Scale(scale::Options),
    Restart(restart::Options),
    Reload(reload::Options),
    History(history::Options),
    Diff(diff::Options),
    Undo(undo::Options),
    Credential(credential::Options),
    Volume(volume::Options),
    Status(status::Options),
    Journal(journal::Options),
    Exec(exec::Options),
    Ssh(ssh::Options),
    Ui(ui::Options),
    Why(why::Options),
    Top(top::Options),
    Events(events::Options),
    Operations(operations::Options),
    Runs(runs::Options),
    // fleet 1.0 accepts these one-letter aliases
    #[command(alias = "c")]
    Cat(cat::Options),
    ListUnits(list_units::Options),
    ListUnitFiles(list_unit_files::Options),
    ListMachines(list_machines::Options),
    ListSets(list_sets::Options),
    ListEndpoints(list_endpoints::Options),
    ListDomains(list_domains::Options),
    Resolve(resolve::Options),
    WhatIf(what_if::Options),
    Cordon(cordon::Options),
    Uncordon(uncordon::Options),
    Drain(drain::Options),
    Reboot(reboot::Options),
    Move(move_unit::Options),
    Rebalance(rebalance::Options),
    Forget(forget::Options),
    #[command(subcommand, arg_required_else_help = false)]
    Fence(fence::Options),
    Import(import::Options),
    Export(export::Options),
    Cluster(cluster::Options),
    /// Print the version
    Version(Ignored),
    #[command(hide = true)]
    FdForward(fd_forward::Options),
    /// Build the image that another fleetctl sends; fleetd runs this
    #[command(hide = true)]
    BuildImage,
    Completion(completion::Options),
    #[command(hide = true)]
    Man(man::Options),
    /// Deprecated
    #[command(hide = true)]
    Verify(Ignored),
}

impl Command {
    fn exists_in_fleet_1_0(&self) -> bool {
        matches!(
            self,
            Command::Submit(_)
                | Command::Load(_)
                | Command::Start(_)
                | Command::Stop(_)
                | Command::Unload(_)
                | Command::Destroy(_)
                | Command::Restart(_)
                | Command::Status(_)
                | Command::Journal(_)
                | Command::Ssh(_)
                | Command::Cat(_)
                | Command::ListUnits(_)
                | Command::ListUnitFiles(_)
                | Command::ListMachines(_)
                | Command::Version(_)
                | Command::FdForward(_)
                | Command::Verify(_)
        )
    }
}

/// Runs a command. `definition` returns the syntax of the whole command line.
///
/// # Errors
/// If the command fails. The error has not been printed.
pub(crate) async fn run(
    command: &Command,
    global: &GlobalOptions,
    definition: fn() -> clap::Command,
) -> anyhow::Result<ExitCode> {
    let wording = match (
        command.exists_in_fleet_1_0(),
        std::io::stderr().is_terminal(),
    ) {
        (false, _) => Wording::Plain,
        (true, false) => Wording::Fleet,
        (true, true) => Wording::FleetOnTerminal,
    };
    let cluster = async || {
        let mut connection = connect(global).await?;
        connection.client = connection.client.with_wording(wording);
        anyhow::Ok(connection)
    };
    let client = async || anyhow::Ok(cluster().await?.client);
    match command {
        Command::Submit(options) => submit::run(&client().await?, options).await,
        Command::Load(load_start::Load { options }) => {
            load_start::run(&client().await?, Goal::Loaded, options).await
        }
        Command::Start(load_start::Start { options }) => {
            load_start::run(&client().await?, Goal::Started, options).await
        }
        Command::Stop(stop_unload::Stop { options }) => {
            stop_unload::run(&client().await?, Goal::Stopped, options).await
        }
        Command::Unload(stop_unload::Unload { options }) => {
            stop_unload::run(&client().await?, Goal::Unloaded, options).await
        }
        Command::Destroy(options) => destroy::run(&client().await?, options).await,
        Command::Apply(options) => apply::run(client().await, options).await,
        Command::Check(options) => check::run(client().await, options).await,
        Command::Options(options) => Ok(options::run(options)),
        Command::Convert(options) => convert::run(options),
        Command::Scale(options) => scale::run(&client().await?, options).await,
        Command::Restart(options) => restart::run(&client().await?, options).await,
        Command::Reload(options) => reload::run(&client().await?, options).await,
        Command::History(options) => history::run(&client().await?, options).await,
        Command::Runs(options) => runs::run(&client().await?, options).await,
        Command::ListEndpoints(options) => list_endpoints::run(&client().await?, options).await,
        Command::ListDomains(options) => list_domains::run(&client().await?, options).await,
        Command::Diff(options) => diff::run(&client().await?, options).await,
        Command::ListSets(options) => list_sets::run(&client().await?, options).await,
        Command::Resolve(options) => resolve::run(&client().await?, options).await,
        Command::Promote(options) => promote::run(&client().await?, options).await,
        Command::Undo(options) => undo::run(client().await, options).await,
        Command::Credential(options) => credential::run(&client().await?, options).await,
        Command::Volume(options) => volume::run(client().await, global, options).await,
        Command::Status(options) => status::run(&cluster().await?, options).await,
        Command::Journal(options) => journal::run(&cluster().await?, options).await,
        Command::Exec(options) => exec::run(&client().await?, options).await,
        Command::Ssh(options) => ssh::run(&cluster().await?, &global.ssh, options).await,
        Command::Ui(options) => ui::run(client().await?, options).await,
        Command::Why(options) => why::run(&client().await?, options).await,
        Command::Top(options) => top::run(&client().await?, options).await,
        Command::Events(options) => events::run(&client().await?, options).await,
        Command::Operations(options) => operations::run(&client().await?, options).await,
        Command::Cat(options) => cat::run(&client().await?, options).await,
        Command::ListUnits(options) => list_units::run(&client().await?, options).await,
        Command::ListUnitFiles(options) => list_unit_files::run(&client().await?, options).await,
        Command::ListMachines(options) => list_machines::run(&client().await?, options).await,
        Command::WhatIf(options) => what_if::run(&client().await?, options).await,
        Command::Cordon(options) => cordon::run(&client().await?, options).await,
        Command::Uncordon(options) => uncordon::run(&client().await?, options).await,
        Command::Drain(options) => drain::run(&client().await?, options).await,
        Command::Reboot(options) => reboot::run(&client().await?, options).await,
        Command::Move(options) => move_unit::run(&client().await?, options).await,
        Command::Rebalance(options) => rebalance::run(&client().await?, options).await,
        Command::Forget(options) => forget::run(&client().await?, options).await,
        Command::Fence(command) => fence::run(&client().await?, command).await,
        Command::Export(options) => export::run(&client().await?, options).await,
        Command::Import(options) => import::run(global, options).await,
        Command::Cluster(options) => cluster::run(global, options, definition).await,
        Command::Version(_) => Ok(version::run()),
        Command::FdForward(options) => fd_forward::run(options).await,
        Command::BuildImage => {
            let served = local_units::quadlets::serve_build(&client().await?).await;
            served.map(|()| ExitCode::SUCCESS)
        }
        Command::Completion(options) => match options.list {
            Some(kind) => completion::list(&client().await?, kind).await,
            None => Ok(completion::run(options.shell, definition())),
        },
        Command::Man(options) => man::run(&options.directory, definition()),
        Command::Verify(_) => Ok(verify::run()),
    }
}

/// Reports that a command has no unit arguments. As in fleet 1.0, that is a success.
fn no_units() -> ExitCode {
    output::eprint("No units given");
    ExitCode::SUCCESS
}

/// Waits for deployments that are about to change the named units, and then returns these units. A
/// pattern expands to the matching units for which `accepts` is true.
async fn units_to_change(
    client: &Client,
    texts: &[String],
    blocking: &Blocking,
    accepts: fn(&v1::Unit) -> bool,
) -> anyhow::Result<Vec<UnitArgument>> {
    let arguments = parse_arguments(client.namespace(), texts);
    wait::after_deployments(client, &arguments, blocking).await;
    let (arguments, passed_over) = expand_patterns(client, arguments, accepts).await?;
    note_passed_over(&passed_over);
    Ok(arguments)
}

/// As [`units_to_change`], for the command `verb`, which stops or deletes. It warns where the user may
/// have meant more units, and never adds them.
async fn units_to_end(
    client: &Client,
    verb: &str,
    texts: &[String],
    blocking: &Blocking,
    accepts: fn(&v1::Unit) -> bool,
) -> anyhow::Result<Vec<UnitArgument>> {
    let arguments = parse_arguments(client.namespace(), texts);
    wait::after_deployments(client, &arguments, blocking).await;
    let (arguments, passed_over) = expand_patterns(client, arguments, accepts).await?;
    for text in passed_over {
        warnings::warn(&WarningKind::PartialPattern.says(text));
    }
    wider::suggest_full_names(client, &arguments, verb).await;
    Ok(arguments)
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
