//! The conformance suite: responses of the API and output of fleetctl, as text files.
//!
//! - `conformance/api/*.txt`: requests and responses, for any fleet server ([`Player`]);
//! - `conformance/cli/*.txt`: command lines and their output ([`transcript`]);
//! - `conformance/scripts/*.sh`: deployment scripts for fleet 1.0, which check their own results.
//!
//! `UPDATE=1` replaces the expected output with the actual output. Review the diff.

mod api;
mod server;
pub mod transcript;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

pub use api::Player;
pub use server::Server;

/// The files of one part of the suite, sorted by name.
///
/// # Errors
/// The directory cannot be read, or is empty.
pub fn files(part: &str, extension: &str) -> Result<Vec<PathBuf>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("conformance")
        .join(part);
    let entries = fs::read_dir(&folder).with_context(|| format!("reading {}", folder.display()))?;
    let mut files: Vec<PathBuf> = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<_>>()?;
    files.retain(|path| path.extension().is_some_and(|found| found == extension));
    files.sort();
    ensure!(!files.is_empty(), "{} is empty", folder.display());
    Ok(files)
}

/// Compares actual output with a file, or updates the file if `UPDATE` is set.
///
/// # Errors
/// The output differs; the message shows the first different line.
pub fn check(path: &Path, actual: &str) -> Result<()> {
    testkit::scenario::compare(path, actual).map_err(anyhow::Error::msg)
}
