//! Runs a command as a transient service of systemd, outside of fleetd's sandbox.

use std::io;
use std::process::Stdio;

use tokio::process::Command;

/// Prepares a command. `properties` are options of its service. Its output is piped.
pub(crate) fn command(description: &str, properties: &[String], line: &[&str]) -> Command {
    let mut command = Command::new("systemd-run");
    command.args(["--quiet", "--collect", "--pipe", "--wait"]);
    command.arg(format!("--description={description}"));
    command.args(properties);
    // systemd would take `$` for a variable
    let words = line.iter().map(|word| word.replace('$', "$$"));
    command.arg("--").args(words);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Runs a short command of podman, and returns what it prints.
///
/// # Errors
/// It fails, with podman's message.
pub(crate) async fn podman(arguments: &[&str]) -> io::Result<String> {
    podman_with(Vec::new(), arguments).await
}

/// Like [`podman`], with options of its service.
pub(crate) async fn podman_with(
    mut properties: Vec<String>,
    arguments: &[&str],
) -> io::Result<String> {
    let line = [&["podman"], arguments].concat();
    properties.push("--property=RuntimeMaxSec=5min".to_owned());
    let output = command("podman for fleetd", &properties, &line)
        .output()
        .await?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(error_in(&String::from_utf8_lossy(&output.stderr)))
    }
}

/// The error among podman's messages, in one line.
pub(crate) fn error_in(messages: &str) -> io::Error {
    let last_line = messages
        .lines()
        .last()
        .unwrap_or("podman has failed without a message");
    let start = messages.rfind("\nError: ").map(|index| index + 1);
    let error = start.map_or(last_line, |start| &messages[start..]);
    let words = error.trim_start_matches("Error: ").split_whitespace();
    io::Error::other(Vec::from_iter(words).join(" "))
}
