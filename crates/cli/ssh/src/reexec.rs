//! ssh runs fleetctl as a helper, to ask about host keys.

use std::os::fd::AsFd;
use std::process::ExitCode;

use os::program::Command;
use terminal::{confirm, output};

use super::host_key;

/// Selects the helper that a fleetctl process is to run.
const HELPER_VARIABLE: &str = "FLEETCTL_HELPER";
const ASKPASS: &str = "ssh-askpass";

/// Runs a helper if the environment selects one, and returns its exit code.
pub fn run_helper() -> Option<ExitCode> {
    (std::env::var(HELPER_VARIABLE).ok()? == ASKPASS).then(ask_about_host_key)
}

/// The command for the `ssh` that keeps a connection open. The caller
/// adds the arguments. `answers_on_stdin`: whether questions about host keys are answered on stdin.
///
/// # Errors
/// If the path of this program cannot be determined.
pub(super) fn master_command(answers_on_stdin: bool) -> std::io::Result<Command> {
    let mut command = Command::new("ssh");
    command.env(HELPER_VARIABLE, ASKPASS);
    // ssh runs ProxyCommand and LocalCommand in this shell
    command.env("SHELL", "/bin/sh");
    if answers_on_stdin {
        command.env("SSH_ASKPASS", std::env::current_exe()?);
        command.env("SSH_ASKPASS_REQUIRE", "force");
        // OpenSSH before 8.4 ignores SSH_ASKPASS_REQUIRE and needs a display instead
        let display = std::env::var_os("DISPLAY").unwrap_or(":0".into());
        command.env("DISPLAY", display);
    }
    Ok(command)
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
