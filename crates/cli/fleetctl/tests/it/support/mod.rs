//! A simulated cluster behind a unix socket, and a player for transcripts.

pub(crate) mod cluster;
pub(crate) mod server;
pub(crate) mod transcript;

use std::process::Command;

/// A command without the variables with which the developer selects a real cluster or namespace.
pub(crate) fn isolated_command(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("FLEET") {
            command.env_remove(name);
        }
    }
    command
}
