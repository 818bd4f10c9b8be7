//! `fleetctl exec UNIT [COMMAND...]`: runs a command with the user and the environment of a unit.

mod tty;

use std::io;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow};
use api_types::v2::exec::{Frame, MAX_FRAME_BYTES, Start};
use clap::Args;
use client::{Client, CommandInput, RunningCommand};
use terminal::output;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use unitfile::UnitName;

use crate::machines;
use crate::similar_units::unit_not_found;
use crate::unit_argument::UnitArgument;
use crate::unit_argument::wider::find_any_copy;
use tty::RawTerminal;

/// What a shell reports for a program that has written to a closed pipe.
const BROKEN_PIPE: u8 = 141;

/// Run a command or a shell with the user and the environment of a unit
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Use this machine of a global unit (name, ID prefix or address)
    #[arg(short = 'm', long, value_name = "MACHINE")]
    machine: Option<String>,
    /// Give the command pipes, even on a terminal
    #[arg(short = 'T', long)]
    no_terminal: bool,
    /// Enter the container that the service runs with "docker run" or "podman run"
    #[arg(long)]
    container: bool,
    /// Run in a new container of a Quadlet, so that a release does not end the command
    #[arg(long, conflicts_with = "container")]
    separate: bool,
    /// Service, container, process or domain
    unit: String,
    /// Program and arguments; by default a shell
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
}

const HELP: &str = "\
The command has the user, environment, credentials, files and sandbox of the unit; for a Quadlet, it
runs in the container. For a service that calls \"docker run\", it runs on the machine, unless you add
--container. The unit may be stopped or a job. The exit code is that of the command. A lost
connection ends the command.

Examples:
  fleetctl exec web@1                        open a shell
  fleetctl exec web python manage.py shell   in any instance of web
  fleetctl exec db psql shop
  fleetctl exec db pg_dump shop > shop.sql
  fleetctl exec db psql shop < shop.sql";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let unit = find_any_copy(client, &options.unit).await?.name;
    let is_chosen = unit != UnitArgument::new(client.namespace(), &options.unit).name;
    if is_chosen && std::io::IsTerminal::is_terminal(&std::io::stderr()) {
        output::eprint(&format!("Running in {unit}"));
    }
    let machine = match &options.machine {
        Some(text) => machines::find_live(client, text).await?.id,
        None => String::new(),
    };
    let terminal = tty::describe().filter(|_| !options.no_terminal);
    let has_terminal = terminal.is_some();
    // in a pipe, the error output is only that of the command
    if !options.container && std::io::IsTerminal::is_terminal(&std::io::stderr()) {
        mention_container(client, &unit).await;
    }
    let start = Start {
        command: options.command.clone(),
        terminal,
        container: options.container,
        separate: options.separate,
    };
    let context = || format!("Error running a command in {unit}");
    let started = client.exec(&unit, &machine, start).await;
    if started
        .as_ref()
        .is_err_and(|error| error.code() == Some(404))
        && client.unit(&unit).await?.is_none()
    {
        return Err(unit_not_found(client, &unit).await);
    }
    let mut command = started.with_context(context)?;
    os::file::widen_pipe(io::stdin(), MAX_FRAME_BYTES);
    os::file::widen_pipe(io::stdout(), MAX_FRAME_BYTES);
    let input = command.input();
    let terminal = has_terminal.then(|| RawTerminal::new(input.clone()));
    let _raw_mode = terminal
        .transpose()
        .context("Error preparing the terminal")?;
    let status = tokio::select! {
        status = print_output(&mut command) => status,
        Err(error) = send_input(&input) => Err(anyhow!(error).context("cannot read the input")),
        status = tty::interruption(), if has_terminal => Ok(status?),
    };
    Ok(status.with_context(context)?.into())
}

/// Says where the command runs, if the user may expect the container of an ordinary service.
async fn mention_container(client: &Client, unit: &str) {
    // a failure is reported with the command itself
    let stored = client.unit(unit).await.ok().flatten();
    let file = stored.and_then(|stored| client::unit_file(&stored).ok());
    let (Ok(name), Some(file)) = (UnitName::parse(unit), file) else {
        return;
    };
    if let Some(command) = quadlet::engine_commands(&name, &file).first() {
        let remedy = command.is_known().then_some("; --container enters that");
        output::eprint(&format!(
            "Running on the machine, not in the container of {unit}{}",
            remedy.unwrap_or_default()
        ));
    }
}

/// Copies stdin to the command, and then closes its input. After a read error the input stays open,
/// so that the command does not mistake truncated input for complete.
async fn send_input(input: &CommandInput) -> io::Result<()> {
    let (mut stdin, mut buffer) = (tokio::io::stdin(), vec![0; MAX_FRAME_BYTES]);
    while let length @ 1.. = stdin.read(&mut buffer).await? {
        input.write(&buffer[..length]).await;
    }
    input.close();
    Ok(())
}

/// Prints the output of the command, and returns its exit code. The writes are asynchronous, so
/// that a slow reader does not hold up the pings that keep the connection alive.
async fn print_output(command: &mut RunningCommand) -> anyhow::Result<u8> {
    let (mut stdout, mut stderr) = (tokio::io::stdout(), tokio::io::stderr());
    loop {
        let frame = command.next().await.map_err(|error| {
            tracing::debug!(%error, "exec: connection lost");
            anyhow!("the connection was lost, which ends the command")
        });
        let written = match frame? {
            Frame::Output(bytes) => write(&mut stdout, &bytes).await,
            Frame::ErrorOutput(bytes) => write(&mut stderr, &bytes).await,
            Frame::Exit(status) => return Ok(status),
            Frame::Failure(message) => return Err(anyhow!(message)),
            _ => Ok(()),
        };
        match written {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(BROKEN_PIPE),
            written => written.context("cannot write the output")?,
        }
    }
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}
