//! `cargo xtask bench store`: three replicated stores beside three etcds, on this host.

use anyhow::Result;

use crate::build::cargo;
use crate::deps;

/// Builds and runs the benchmark of the crate `store`.
///
/// # Errors
/// The build or the benchmark fails.
pub(super) fn run() -> Result<()> {
    deps::ensure_lab()?;
    cargo("build --release --package store --examples")?;
    cargo("run --release --package store --example bench")
}
