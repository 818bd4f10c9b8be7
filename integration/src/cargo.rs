//! Runs cargo from a program that cargo has started.

use std::process::Command;

/// The cargo that runs this program, else the one in the search path. `wrapper` is a command that
/// runs it, such as `nice`, or empty.
///
/// It does not inherit the variables that describe this package. The build script of `ring` watches
/// them, so each caller would compile everything again that depends on TLS.
pub fn cargo_command(wrapper: &[&str]) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new("env");
    command.args(wrapper).arg(cargo);
    // incremental compilation slows down a build from nothing, and writes gigabytes
    if std::env::var_os("CARGO_INCREMENTAL").is_none() {
        command.env("CARGO_INCREMENTAL", "0");
    }
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}
