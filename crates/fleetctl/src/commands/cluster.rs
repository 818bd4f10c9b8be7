//! `fleetctl cluster ...`: creates a cluster, and manages its members, users and backups.

mod backup;
mod fleet_conf;
mod init;
mod join;
mod new_records;
mod probe;
mod recover;
mod releases;
mod remove;
mod restore;
mod status;
mod this_machine;
mod token;
mod user;

use std::process::ExitCode;

use crate::args::{Cli, ClusterCommand, ClusterOptions, GlobalOptions};
use crate::connect::{connect, connect_to_this_machine};
use crate::{USAGE_ERROR, output};

pub(crate) async fn run(
    global: &GlobalOptions,
    options: &ClusterOptions,
) -> anyhow::Result<ExitCode> {
    let Some(command) = &options.command else {
        print_help();
        return Ok(ExitCode::SUCCESS);
    };
    if let ClusterCommand::Join(options) = command
        && !join::has_token_or_identity(options)
    {
        output::eprint(
            "Error: missing <TOKEN>: this machine is no member yet. \"fleetctl cluster token\" on a member prints \
             the whole command.",
        );
        return Ok(ExitCode::from(USAGE_ERROR));
    }
    run_command(global, command).await?;
    Ok(ExitCode::SUCCESS)
}

async fn run_command(global: &GlobalOptions, command: &ClusterCommand) -> anyhow::Result<()> {
    let client = async || anyhow::Ok(connect(global).await?.client);
    match command {
        ClusterCommand::Init(options) => {
            init::run(&connect_to_this_machine(global)?, options).await
        }
        ClusterCommand::Join(options) => join::run(global, options).await,
        ClusterCommand::Token(options) => token::run(&client().await?, options).await,
        ClusterCommand::Status(options) => status::run(&client().await?, options).await,
        ClusterCommand::Remove(options) => remove::run(&client().await?, options).await,
        ClusterCommand::User(options) => user::run(&client().await?, options).await,
        ClusterCommand::Backup(options) => backup::run(&client().await?, options).await,
        ClusterCommand::Restore(options) => {
            restore::run(&connect_to_this_machine(global)?, options).await
        }
        ClusterCommand::Recover(options) => {
            recover::run(&connect_to_this_machine(global)?, options).await
        }
    }
}

fn print_help() {
    let mut definition = Cli::definition();
    if let Some(cluster) = definition.find_subcommand_mut("cluster") {
        output::print(&cluster.render_help().to_string());
    }
}
