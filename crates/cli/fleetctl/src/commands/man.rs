//! `fleetctl man DIR`: writes a manual page for fleetctl and one for each command.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;

/// Write manual pages to a directory
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Directory to write to, such as /usr/local/share/man/man1
    #[arg(value_name = "DIR")]
    pub(super) directory: PathBuf,
}

pub(crate) fn run(directory: &Path, definition: clap::Command) -> anyhow::Result<ExitCode> {
    let failed = || format!("cannot write manual pages to {}", directory.display());
    std::fs::create_dir_all(directory).with_context(failed)?;
    let definition = definition.disable_help_subcommand(true);
    clap_mangen::generate_to(definition, directory).with_context(failed)?;
    Ok(ExitCode::SUCCESS)
}
