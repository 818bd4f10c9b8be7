//! The programs of the release before this one, for the stories in `integration/tests/stories/upgrades.rs`.

use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::build::{run_in_workspace, target_dir};

/// The commit of the previous release, 1.0.0.
const COMMIT: &str = "9b70276";

/// Builds fleetd and fleetctl of the previous release, unless they exist already.
///
/// # Errors
/// The repository does not have the commit, or the build fails.
pub(crate) fn build() -> Result<()> {
    let folder = target_dir().join("previous-release");
    let (source, programs) = (folder.join("source"), folder.join("programs"));
    let built_from = folder.join("commit");
    if fs::read_to_string(&built_from).is_ok_and(|commit| commit == COMMIT) {
        return Ok(());
    }
    println!("Building the previous release ({COMMIT}), about 10 minutes");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    for folder in [&source, &programs] {
        fs::create_dir_all(folder).with_context(|| format!("making {}", folder.display()))?;
    }
    let mut archive = Command::new("git");
    let workspace = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    archive.args(["-C", workspace, "archive", COMMIT]);
    archive.stdout(Stdio::piped());
    let mut archive = archive.spawn().context("running git")?;
    let mut unpack = Command::new("tar");
    unpack.arg("-x").arg("-C").arg(&source);
    unpack.stdin(archive.stdout.take().context("no output of git")?);
    run_in_workspace(&mut unpack)?;
    ensure!(
        archive.wait()?.success(),
        "the repository does not have the commit {COMMIT}: run \"git fetch --unshallow\""
    );
    let target = folder.join("target");
    let mut build = integration::cargo_command(&[]);
    build
        .args(["build", "--package", "fleetd", "--package", "fleetctl"])
        .current_dir(&source)
        .env("CARGO_TARGET_DIR", &target);
    let status = build.status().context("running cargo")?;
    ensure!(status.success(), "the previous release cannot be built");
    for program in ["fleetd", "fleetctl"] {
        fs::copy(target.join("debug").join(program), programs.join(program))?;
    }
    fs::remove_dir_all(&target)?;
    fs::write(&built_from, COMMIT).context("noting the commit")
}
