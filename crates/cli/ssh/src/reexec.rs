//! Helper processes: fleetctl runs itself as the master of an SSH connection, and ssh runs it to
//! ask about host keys.

use std::ffi::OsString;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getppid};
use terminal::{confirm, output};

use super::host_key;

/// Selects the helper that a fleetctl process is to run.
const HELPER_VARIABLE: &str = "FLEETCTL_HELPER";
/// The process ID of the fleetctl that needs a master.
const PARENT_VARIABLE: &str = "FLEETCTL_HELPER_OF";
const MASTER: &str = "ssh-master";
const ASKPASS: &str = "ssh-askpass";

/// Runs a helper if the environment selects one, and returns its exit code.
pub fn run_helper() -> Option<ExitCode> {
    match std::env::var(HELPER_VARIABLE).ok()?.as_str() {
        MASTER => Some(exec_master()),
        ASKPASS => Some(ask_about_host_key()),
        _ => None,
    }
}

/// The command for an `ssh` that ends together with this process, however that ends. The caller
/// adds the arguments. `answers_on_stdin`: whether questions about host keys are answered on stdin.
///
/// # Errors
/// If the path of this program cannot be determined.
pub(super) fn master_command(answers_on_stdin: bool) -> std::io::Result<Command> {
    let fleetctl = std::env::current_exe()?;
    let mut command = Command::new(&fleetctl);
    command.env(HELPER_VARIABLE, MASTER);
    command.env(PARENT_VARIABLE, std::process::id().to_string());
    // ssh runs ProxyCommand and LocalCommand in this shell
    command.env("SHELL", "/bin/sh");
    if answers_on_stdin {
        command.env("SSH_ASKPASS", fleetctl);
        command.env("SSH_ASKPASS_REQUIRE", "force");
        // OpenSSH before 8.4 ignores SSH_ASKPASS_REQUIRE and needs a display instead
        let display = std::env::var_os("DISPLAY").unwrap_or(":0".into());
        command.env("DISPLAY", display);
    }
    Ok(command)
}

/// Replaces this process with `ssh`.
fn exec_master() -> ExitCode {
    // otherwise the master would outlive a killed parent
    if let Err(error) = set_pdeathsig(Signal::SIGTERM) {
        output::eprint(&format!("cannot set the parent death signal: {error}"));
        return ExitCode::FAILURE;
    }
    if parent_has_exited() {
        return ExitCode::FAILURE;
    }
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let error = Command::new("ssh")
        .args(arguments)
        .env_remove(PARENT_VARIABLE)
        .env(HELPER_VARIABLE, ASKPASS)
        .exec();
    output::eprint(&format!("cannot run ssh: {error}"));
    ExitCode::FAILURE
}

/// Whether the parent exited before the death signal was set.
fn parent_has_exited() -> bool {
    let parent = std::env::var(PARENT_VARIABLE)
        .ok()
        .and_then(|pid| pid.parse().ok());
    parent.is_some_and(|pid| Pid::from_raw(pid) != getppid())
}

/// Prints ssh's question on stderr, and passes the answer from stdin to ssh.
fn ask_about_host_key() -> ExitCode {
    let prompt = std::env::args().nth(1).unwrap_or_default();
    // any other prompt asks for a secret, which must not be read from stdin
    let Some(question) = host_key::convert_prompt(&prompt) else {
        return ExitCode::FAILURE;
    };
    output::eprint_raw(&question);
    let is_yes = read_answer().is_ok_and(|answer| confirm::is_yes(&answer));
    // the answer is not echoed, nor is its line break
    output::eprint_raw("\n");
    output::print(if is_yes { "yes" } else { "no" });
    ExitCode::SUCCESS
}

fn read_answer() -> std::io::Result<String> {
    // std::io::stdin() is buffered and would read more than the answer
    let stdin = std::io::stdin().as_fd().try_clone_to_owned()?;
    host_key::read_line(std::fs::File::from(stdin))
}
