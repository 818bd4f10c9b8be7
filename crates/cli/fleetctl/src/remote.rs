//! Runs commands on machines: over SSH, or directly on the machine that fleetctl runs on.

use std::io::IsTerminal;
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use os::program::Run;
use ssh::{Destination, Ssh, quote};
use terminal::output;
use tokio::process::{Child, Command};

use crate::interruption::Interruption;
use crate::machines::MachineRef;

/// The exit code of ssh when it cannot connect.
pub(crate) const SSH_FAILED: u8 = 255;

/// The address of a machine's SSH server.
///
/// # Errors
/// If the machine's address is not known.
pub(crate) fn ssh_destination(machine: &MachineRef, port: u16) -> anyhow::Result<Destination> {
    ensure!(
        !machine.address.is_empty(),
        "Could not determine address of machine."
    );
    Ok(Destination::new(&machine.address, port))
}

/// Runs a command on a machine and returns its exit code. It inherits stdout and stderr, and stdin
/// if `terminal`.
///
/// # Errors
/// If the command cannot be run. A failed SSH connection is reported and returns exit code 255.
pub(crate) async fn run(
    ssh: &Ssh,
    machine: &MachineRef,
    port: u16,
    command_line: &[&str],
    terminal: bool,
) -> anyhow::Result<u8> {
    if is_this_machine(&machine.id) {
        return run_locally(command_line).await;
    }
    let destination = ssh_destination(machine, port)?;
    let forward_agent = false;
    let connection = match ssh.connect(&destination, forward_agent).await {
        Ok(connection) => connection,
        Err(error) => {
            let causes = output::error_chain(&error);
            output::eprint(&format!("Unable to SSH to remote host: {causes}"));
            return Ok(SSH_FAILED);
        }
    };
    let remote_line = quote::line(command_line.iter().copied());
    let mut command = connection.command(Some(&remote_line), terminal);
    command.stdin(if terminal {
        Stdio::inherit()
    } else {
        Stdio::null()
    });
    wait_for_exit(command).await
}

/// Whether both stdin and stdout are terminals.
pub(crate) fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

fn is_this_machine(id: &str) -> bool {
    std::fs::read_to_string("/etc/machine-id").is_ok_and(|own_id| own_id.trim() == id)
}

async fn run_locally(command_line: &[&str]) -> anyhow::Result<u8> {
    let Some((program, arguments)) = command_line.split_first() else {
        bail!("there is no command to run");
    };
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null());
    wait_for_exit(command)
        .await
        .context("Error running local command")
}

/// Runs a command and returns its exit code, or 128 + N if signal N ended it. Passes SIGINT and
/// SIGTERM on to the command.
///
/// # Errors
/// If the command cannot be started.
pub(crate) async fn wait_for_exit(mut command: Command) -> anyhow::Result<u8> {
    let mut interruption = Interruption::catch()?;
    let mut child = command.start_interactive()?;
    loop {
        tokio::select! {
            status = child.wait() => return Ok(exit_code(status?)),
            signal = interruption.next() => send_signal(&child, signal),
        }
    }
}

/// Sends a signal. On a terminal the child has already received it; the second one does no harm.
fn send_signal(child: &Child, signal: Signal) {
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
    if let Some(pid) = pid {
        // fails if the child has just exited
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

fn exit_code(status: ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt;
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok())
        .unwrap_or(SSH_FAILED)
}
