//! `fleetctl volume ...`: lists, backs up, restores and removes the data of units.

mod acknowledge;
mod adopt;
mod backups;
mod list;
mod owners;
mod remove;
mod replace;
mod restore;
mod target;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use client::Client;

use crate::args::GlobalOptions;

/// List, back up and restore the data of units
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Without a command, fleetctl lists the volumes.
    #[command(subcommand)]
    command: Option<VolumeCommand>,
}

/// The commands below `volume`.
#[derive(Debug, Subcommand)]
enum VolumeCommand {
    List(list::Options),
    Backup(backups::Backup),
    Backups(backups::List),
    Verify(backups::Verify),
    Restore(restore::Options),
    Adopt(adopt::Options),
    Acknowledge(acknowledge::Options),
    Remove(remove::Options),
    RemoveBackups(backups::Remove),
    Target(target::Options),
}

const HELP: &str = "\
A volume is a StateDirectory=, a VolumePath=, or a container's named volume or relative directory.
With VolumeMode=follow in [X-Fleet], it moves with its unit. With VolumeMode=replicate, it also
survives its machine.

Examples:
  fleetctl volume list
  fleetctl volume backup db
  fleetctl volume restore db";

pub(crate) async fn run(
    client: anyhow::Result<Client>,
    global: &GlobalOptions,
    options: &Options,
) -> anyhow::Result<ExitCode> {
    match &options.command {
        None => list::run(&client?, &list::Options::default()).await,
        Some(VolumeCommand::List(options)) => list::run(&client?, options).await,
        Some(VolumeCommand::Backup(options)) => backups::back_up(client, options).await,
        Some(VolumeCommand::Backups(options)) => backups::list(&client?, options).await,
        Some(VolumeCommand::Restore(options)) => restore::run(&client?, options).await,
        Some(VolumeCommand::Verify(options)) => backups::verify(&client?, options).await,
        Some(VolumeCommand::RemoveBackups(options)) => backups::remove(&client?, options).await,
        Some(VolumeCommand::Adopt(options)) => adopt::run(&client?, options).await,
        Some(VolumeCommand::Acknowledge(options)) => acknowledge::run(&client?, options).await,
        Some(VolumeCommand::Remove(options)) => remove::run(&client?, options).await,
        Some(VolumeCommand::Target(options)) => target::run(&client?, global, options).await,
    }
    .map(|()| ExitCode::SUCCESS)
}
