//! Runs cargo and other programs in the workspace, with their output on this terminal.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
pub(crate) use integration::target_dir;

/// A cargo profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    Debug,
    Release,
}

/// The profile that [`integration::Fleet::built`] installs: `$FLOTILLA_PROFILE`, else `debug`.
pub(crate) fn default_profile() -> Profile {
    match std::env::var("FLOTILLA_PROFILE") {
        Ok(profile) if profile == "release" => Profile::Release,
        _ => Profile::Debug,
    }
}

/// Builds `fleetd` and `fleetctl`, and returns the directory that contains them.
///
/// # Errors
/// The build fails.
pub(crate) fn build_fleet(profile: Profile) -> Result<PathBuf> {
    let (mut build, directory) = match profile {
        Profile::Debug => (integration::cargo_with_lints("build"), "debug"),
        Profile::Release => {
            let mut build = integration::cargo_command();
            build.args(["build", "--release", "-p", "fleetd", "-p", "fleetctl"]);
            (build, "release")
        }
    };
    println!("Building fleetd and fleetctl: several minutes the first time, seconds after that");
    run_in_workspace(build.args(["--bin=fleetd", "--bin=fleetctl"]))?;
    Ok(target_dir().join(directory))
}

/// Runs cargo with space-separated arguments.
///
/// # Errors
/// cargo fails.
pub(crate) fn cargo(arguments: &str) -> Result<()> {
    cargo_with_env(arguments, &[])
}

/// Runs cargo with space-separated arguments and more environment variables.
///
/// # Errors
/// cargo fails.
pub(crate) fn cargo_with_env(arguments: &str, variables: &[(&str, &OsStr)]) -> Result<()> {
    let mut command = integration::cargo_command();
    command.args(arguments.split_ascii_whitespace());
    run_in_workspace(command.envs(variables.iter().copied()))
}

/// Runs a program in the root directory of the workspace.
///
/// # Errors
/// The program cannot be started or fails.
pub(crate) fn run_in_workspace(command: &mut Command) -> Result<()> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = Vec::from_iter(words.map(OsStr::to_string_lossy)).join(" ");
    let status = command
        .current_dir(workspace())
        .status()
        .with_context(|| format!("running {line}"))?;
    if !status.success() {
        bail!("{line} failed ({status})");
    }
    Ok(())
}

/// The root directory of the workspace.
pub(crate) fn workspace() -> PathBuf {
    let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
    xtask.ancestors().nth(3).unwrap_or(xtask).to_owned()
}
