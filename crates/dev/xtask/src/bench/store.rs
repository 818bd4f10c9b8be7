//! `cargo xtask bench store`: three replicated stores beside three etcds, on this host.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::deps;

/// Builds and runs the benchmark of the crate `store`.
///
/// # Errors
/// The build or the benchmark fails.
pub(super) fn run() -> Result<()> {
    deps::ensure()?;
    let build = ["build", "--profile", "bench", "-p", "store", "--examples"];
    cargo(&build)?;
    cargo(&[
        "run",
        "--profile",
        "bench",
        "-p",
        "store",
        "--example",
        "bench",
    ])
}

fn cargo(arguments: &[&str]) -> Result<()> {
    let status = Command::new("cargo")
        .args(arguments)
        .status()
        .context("running cargo")?;
    ensure!(status.success(), "cargo {}: {status}", arguments.join(" "));
    Ok(())
}
