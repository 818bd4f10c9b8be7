//! The programs for the stories about backups that Debian 12 lacks. They come from conda-forge.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::release::home;
use crate::shell;

/// Returns the directory with `restic` 0.18, the S3 server `minio` and its client `mc`. The first call
/// installs them.
///
/// # Errors
/// micromamba is missing, or fails.
pub fn backup_programs() -> Result<PathBuf> {
    let prefix = home().join("backup-programs");
    fs::create_dir_all(home())?;
    let lock = File::create(home().join(".backup-programs.lock"))?;
    lock.lock()?;
    let programs = prefix.join("bin");
    if !["restic", "minio", "mc"]
        .iter()
        .all(|it| programs.join(it).exists())
    {
        let mut create = Command::new("micromamba");
        create
            .args(["create", "--yes", "--channel=conda-forge", "--prefix"])
            .arg(prefix);
        shell::read(create.args(["restic=0.18", "minio-server", "minio-client"]))
            .context("installing restic and MinIO, which needs micromamba")?;
    }
    Ok(programs)
}
