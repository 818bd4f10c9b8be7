//! `fleetctl ssh [MACHINE|UNIT] [COMMAND...]`: opens a shell on a machine, or runs a command.

use std::io::IsTerminal;
use std::process::{ExitCode, Stdio};

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use client::Client;
use ssh::quote;

use crate::args::{SshOptions, SshPort};
use crate::connect::Connection;
use crate::machines::{self, MachineRef, machines_of_unit};
use crate::unit_argument::wider::find_any_copy;
use crate::{hosts, remote};

/// Open a shell on a machine, or run a command there
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Connect to this machine (name, ID prefix or address)
    #[arg(short = 'm', long, value_name = "MACHINE")]
    machine: Option<String>,
    /// Connect to the machine that has this unit
    #[arg(short = 'u', long, value_name = "UNIT")]
    unit: Option<String>,
    /// Forward the local SSH agent
    #[arg(short = 'A', long, alias = "A")]
    forward_agent: bool,
    /// The machine's SSH port.
    #[command(flatten)]
    port: SshPort,
    /// Machine or unit (without --machine and --unit), then a command
    #[arg(value_name = "MACHINE|UNIT] [COMMAND")]
    words: Vec<String>,
}

const HELP: &str = "\
If this computer has set the machine up with \"cluster create\" or \"cluster add\", the command uses
the same login again. Otherwise, or with an SSH option such as --ssh-username or --tunnel, it logs
in as fleet 1.0 did: as the user core by default, with the host keys in ~/.fleetctl/known_hosts.

The exit code is that of the command.

Examples:
  fleetctl ssh 113f16a7                        open a shell on a machine
  fleetctl ssh hello.service uptime            run a command on the machine of a unit
  fleetctl ssh --machine 113f -- ls -l /run
  fleetctl list-machines --no-legend --full | cut -f1 | xargs -I@ fleetctl ssh @ uptime";

/// There is no such machine or unit. The text is that of fleet 1.0.
#[derive(Debug, thiserror::Error)]
#[error("{0} does not exist")]
struct NotFound(&'static str);

pub(crate) async fn run(
    cluster: &Connection,
    login: &SshOptions,
    options: &Options,
) -> anyhow::Result<ExitCode> {
    let Connection { client, ssh } = cluster;
    let (machine, words) = find_target(client, options).await?;
    let command_line = (!words.is_empty()).then(|| quote::with_signals(&words.join(" ")));
    let terminal = match command_line {
        Some(_) => remote::has_terminal(),
        // the output of a shell may be redirected: `fleetctl ssh MACHINE | tee log`
        None => std::io::stdin().is_terminal(),
    };
    let is_login_given = login.is_given || options.port.ssh_port != 22;
    let connection;
    let mut command = match hosts::remembered().get(&machine.id) {
        Some(destination) if !is_login_given => ssh::configured_command(
            destination,
            options.forward_agent,
            command_line.as_deref(),
            terminal,
        ),
        _ => {
            let destination = remote::ssh_destination(&machine, options.port.ssh_port)?;
            connection = ssh
                .connect(&destination, options.forward_agent)
                .await
                .context("Failed building SSH client")?;
            connection.command(command_line.as_deref(), terminal)
        }
    };
    command.stdin(Stdio::inherit());
    let exit_code = remote::wait_for_exit(command).await?;
    Ok(ExitCode::from(exit_code))
}

/// Finds the machine. Returns it with the words of the command to run.
async fn find_target<'a>(
    client: &Client,
    options: &'a Options,
) -> anyhow::Result<(MachineRef, &'a [String])> {
    let machine = options.machine.as_deref().filter(|text| !text.is_empty());
    let unit = options.unit.as_deref().filter(|text| !text.is_empty());
    let words = options.words.as_slice();
    let (found, command) = match (machine, unit) {
        (Some(_), Some(_)) => {
            bail!("Both machine and unit flags provided, please specify only one.")
        }
        (Some(machine), None) => (find_machine(client, machine).await, words),
        (None, Some(unit)) => (find_by_unit(client, unit).await, words),
        (None, None) => match words {
            [] => bail!("Unable to proceed: one machine or unit must be provided"),
            [target, command @ ..] => (find_machine_or_unit(client, target).await, command),
        },
    };
    Ok((found.context("Unable to proceed")?, after_dashes(command)))
}

/// The words after the first `--`, or all if there is none.
fn after_dashes(words: &[String]) -> &[String] {
    match words.iter().position(|word| word == "--") {
        Some(dashes) => &words[dashes + 1..],
        None => words,
    }
}

async fn find_machine_or_unit(client: &Client, text: &str) -> anyhow::Result<MachineRef> {
    let by_id = find_machine(client, text).await;
    let by_unit = find_by_unit(client, text).await;
    match (by_id, by_unit) {
        (Ok(_), Ok(_)) => Err(anyhow!(
            "ambiguous argument, both machine and unit found for `{text}`.\n\
             Please use flag `--machine` or `--unit` to refine the search"
        )),
        (Ok(machine), Err(_)) | (Err(_), Ok(machine)) => Ok(machine),
        (Err(by_id), Err(by_unit)) => Err(explain_neither(by_id, by_unit)),
    }
}

/// The message of fleet 1.0, with the cause if it is more than a missing machine and unit.
fn explain_neither(by_id: anyhow::Error, by_unit: anyhow::Error) -> anyhow::Error {
    let message = "could not find matching unit or machine";
    match (by_id.is::<NotFound>(), by_unit.is::<NotFound>()) {
        (true, true) => anyhow!(message),
        (false, _) => by_id.context(message),
        (true, false) => by_unit.context(message),
    }
}

async fn find_machine(client: &Client, text: &str) -> anyhow::Result<MachineRef> {
    let all = client.machine_summaries().await?;
    let found = machines::select(all.iter().filter(|machine| machine.live), text)?;
    Ok(found.ok_or(NotFound("machine"))?)
}

/// Finds the machine of a unit.
async fn find_by_unit(client: &Client, text: &str) -> anyhow::Result<MachineRef> {
    let argument = find_any_copy(client, text).await?;
    let found = if argument.has_valid_name() {
        client.unit(&argument.name).await?
    } else {
        None
    };
    let unit = found.ok_or(NotFound("unit"))?;
    let mut machines = machines_of_unit(client, &unit, &[]).await?;
    ensure!(
        machines.len() <= 1,
        "unit {} is on {} machines; select one with --machine",
        unit.name,
        machines.len()
    );
    machines
        .pop()
        .with_context(|| format!("unit {} is not scheduled", unit.name))
}

#[cfg(test)]
mod tests {
    use super::after_dashes;
    use crate::cli::Cli;
    use crate::commands::Command;

    /// The words of `fleetctl ssh LINE` that are not options.
    fn words(line: &str) -> Vec<String> {
        let words = ["fleetctl", "ssh"].into_iter().chain(line.split(' '));
        match Cli::parse_args(words.map(Into::into)).map(|cli| cli.command) {
            Ok(Some(Command::Ssh(options))) => options.words,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn options_and_command_are_told_apart() {
        for (line, command) in [
            ("m", ""),
            ("m uptime", "uptime"),
            ("m ls -l -A -m x --full", "ls -l -A -m x --full"),
            ("m journalctl -full --help", "journalctl -full --help"),
            ("m -- ls -l", "ls -l"),
            ("-- m ls -l", "ls -l"),
            ("-A --ssh-port 2222 m ls", "ls"),
            // scripts for older versions have options after the machine
            ("m uptime --ssh-port 2222 --ssh-username=me", "uptime"),
            ("m --forward-agent uptime", "uptime"),
            ("m -- echo --ssh-port=2222", "echo --ssh-port=2222"),
        ] {
            assert_eq!(after_dashes(&words(line)[1..]).join(" "), command, "{line}");
        }
        for (line, command) in [
            ("--machine x -- echo x -- y", "y"),
            ("--machine=x echo -n y", "echo -n y"),
            ("-A -unit=u docker ps -a", "docker ps -a"),
            ("-Am x docker ps -m y", "docker ps -m y"),
        ] {
            assert_eq!(after_dashes(&words(line)).join(" "), command, "{line}");
        }
    }
}
