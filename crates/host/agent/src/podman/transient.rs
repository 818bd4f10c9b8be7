//! Runs podman as a transient service of systemd, outside of fleetd's sandbox.

use std::io;
use std::time::Duration;

use os::program::{Ended, Task, find};

/// Maximum time of a short command.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs a short command of podman, and returns what it prints.
///
/// # Errors
/// It fails, with podman's message.
pub(super) async fn podman(arguments: &[&str]) -> io::Result<String> {
    podman_with(&[], arguments).await
}

/// Like [`podman`], with options of its service.
pub(super) async fn podman_with(properties: &[String], arguments: &[&str]) -> io::Result<String> {
    let task = task("podman for fleetd", properties, arguments)?;
    Ok(run(task, TIMEOUT).await?.output)
}

/// Describes podman with these arguments. `options` are those of systemd-run.
pub(super) fn task(description: &str, options: &[String], arguments: &[&str]) -> io::Result<Task> {
    // use the full path, because the service may have the search path of a unit
    let podman = find("podman")?.display().to_string();
    let line = [&[podman.as_str()], arguments].concat();
    Ok(Task::new(description, &line).options(options.iter().cloned()))
}

/// Runs podman, and returns what it has printed if it succeeds.
pub(super) async fn run(task: Task, limit: Duration) -> io::Result<Ended> {
    let ended = task.start()?.wait(limit).await?;
    if ended.status.success() {
        return Ok(ended);
    }
    if !ended.errors.is_empty() {
        tracing::info!(errors = ended.message(), "podman has failed");
    }
    Err(error_in(&ended.errors))
}

/// The error among podman's messages, in one line.
pub(super) fn error_in(messages: &str) -> io::Error {
    let last_line = messages
        .lines()
        .last()
        .unwrap_or("podman has failed without a message");
    let start = messages.rfind("\nError: ").map(|index| index + 1);
    let error = start.map_or(last_line, |start| &messages[start..]);
    let words = error.trim_start_matches("Error: ").split_whitespace();
    io::Error::other(Vec::from_iter(words).join(" "))
}
