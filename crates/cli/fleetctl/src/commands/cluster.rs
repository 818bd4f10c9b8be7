//! `fleetctl cluster ...`: creates a cluster, and manages its members, users and backups.

mod add;
mod alarms;
mod backup;
mod check;
mod create;
mod front;
mod init;
mod join;
mod key_file;
mod network;
mod new_records;
mod prefer;
mod recover;
mod releases;
mod remove;
mod replace_ca;
mod restore;
mod status;
mod strict;
mod token;
mod upgrade;
mod user;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::output;

use crate::USAGE_ERROR;
use crate::args::{GlobalOptions, help};
use crate::connect::connect;
use crate::server_selection::this_machine::connect_as_member;

/// Create a cluster; manage its members, network, HTTPS, users and backups
#[derive(Debug, Args)]
#[command(infer_subcommands = true, after_help = HELP)]
pub(crate) struct Options {
    /// Without a command, fleetctl prints the help of `cluster`.
    #[command(subcommand)]
    command: Option<ClusterCommand>,
}

/// The commands below `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    Create(create::Options),
    Add(add::Options),
    Upgrade(upgrade::Options),
    Init(init::Options),
    Join(join::Options),
    Token(token::Options),
    Status(status::Options),
    Network(network::Options),
    Front(front::Options),
    Alarms(alarms::Options),
    Strict(strict::Options),
    Check(check::Options),
    Prefer(prefer::Options),
    Remove(remove::Options),
    User(user::Options),
    ReplaceCa(replace_ca::Options),
    Backup(backup::Options),
    Restore(restore::Options),
    Recover(recover::Options),
}

const HELP: &str = "\
A cluster of three or more machines survives the loss of any one of them. All connections between
machines are encrypted and need certificates, which these commands create and revoke.

Examples:
  fleetctl cluster create root@a root@b        from this computer, over SSH
  fleetctl cluster init                        on the first machine; prints the join command
  fleetctl cluster join 10.0.0.1 TOKEN         on every further machine
  fleetctl cluster status";

pub(crate) async fn run(
    global: &GlobalOptions,
    options: &Options,
    definition: fn() -> clap::Command,
) -> anyhow::Result<ExitCode> {
    let Some(command) = &options.command else {
        if let Some(cluster) = help::shortened(definition()).find_subcommand_mut("cluster") {
            output::print(&cluster.render_help().to_string());
        }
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
        ClusterCommand::Create(options) => create::run(global, options).await,
        ClusterCommand::Add(options) => add::run(&client().await?, options).await,
        ClusterCommand::Upgrade(options) => upgrade::run(&client().await?, options).await,
        ClusterCommand::Init(options) => init::run(global, options).await,
        ClusterCommand::Join(options) => join::run(global, options).await,
        ClusterCommand::Token(options) => token::run(client().await, options).await,
        ClusterCommand::Status(options) => status::run(&client().await?, options).await,
        ClusterCommand::Network(options) => network::run(&client().await?, options).await,
        ClusterCommand::Front(options) => front::run(&client().await?, options).await,
        ClusterCommand::Alarms(options) => alarms::run(&client().await?, options).await,
        ClusterCommand::Strict(options) => strict::run(&client().await?, options).await,
        ClusterCommand::Check(options) => check::run(&client().await?, options).await,
        ClusterCommand::Prefer(options) => prefer::run(&client().await?, options).await,
        ClusterCommand::Remove(options) => remove::run(&client().await?, options).await,
        ClusterCommand::User(options) => user::run(&client().await?, global, options).await,
        ClusterCommand::ReplaceCa(options) => replace_ca::run(global, options).await,
        ClusterCommand::Backup(options) => backup::run(&client().await?, options).await,
        ClusterCommand::Restore(options) => {
            restore::run(&connect_as_member(global).await?, options).await
        }
        ClusterCommand::Recover(options) => {
            recover::run(&connect_as_member(global).await?, options).await
        }
    }
}
