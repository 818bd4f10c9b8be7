//! Runs a program as a transient service of systemd, outside of fleetd's sandbox.
//!
//! The end of systemd-run would leave the service running. So each service ends when its input is
//! closed, which only fleetd holds open. systemd then ends its other processes.

use std::ffi::OsStr;
use std::process::Stdio;

use tokio::process::Command;

/// Becomes the program in its arguments, and ends that when the input is closed.
const END_WITH_INPUT: &str =
    r#"exec 3<&0 </dev/null; (read _; kill $$) <&3 >/dev/null 2>&1 & exec "$@" 3<&-"#;

/// Fails a service whose program has not exited by itself. To systemd, SIGTERM and SIGINT are a success,
/// so half a copy would pass for a whole one. It comes last, as a failure skips the later commands.
/// systemd 257 would escape a `$` in it at the next reload, and the service may have any `PATH`.
const REQUIRE_EXIT: &str = r#"--property=ExecStopPost=/bin/sh -c "command -p printenv EXIT_CODE | command -p grep -qx exited""#;

/// Describes a service that runs `line`. `options` are those of the program `systemd_run`.
pub fn service(
    systemd_run: impl AsRef<OsStr>,
    description: &str,
    options: &[String],
    line: &[&str],
) -> Command {
    let line = [&["/bin/sh", "-c", END_WITH_INPUT, "sh"], line].concat();
    service_with_input(systemd_run, description, options, &line)
}

/// Like [`service`], for a program that reads its input. It must end when the input is closed.
pub fn service_with_input(
    systemd_run: impl AsRef<OsStr>,
    description: &str,
    options: &[String],
    line: &[&str],
) -> Command {
    let mut command = Command::new(systemd_run);
    command.args(["--quiet", "--collect", "--pipe", "--wait"]);
    command.arg(format!("--description={description}"));
    // systemd would take `$` for a variable
    let words = line.iter().map(|word| word.replace('$', "$$"));
    command.args(options).args([REQUIRE_EXIT, "--"]).args(words);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::time::Duration;

    use super::*;
    use crate::program::Run;

    #[tokio::test]
    async fn the_program_of_a_service_ends_when_the_input_is_closed() -> std::io::Result<()> {
        let mut shell = crate::command!("/bin/sh", "-c", END_WITH_INPUT, "sh", "sleep", "100");
        let mut process = shell.stdin(Stdio::piped()).start()?;
        assert!(process.wait(Duration::from_millis(50)).await.is_err());
        process.input = None;
        assert_eq!(
            process.wait(Duration::from_secs(30)).await?.status.signal(),
            Some(15)
        );
        Ok(())
    }
}
