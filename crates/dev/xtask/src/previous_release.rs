//! The programs of the previous release, for the stories of upgrades and of compatibility.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use integration::{Fleet, Version};

use crate::build::{run_in_workspace, target_dir};

/// Builds fleetd and fleetctl of the previous release, unless they exist already.
///
/// # Errors
/// The repository does not have its commit, or the build fails.
pub(crate) fn build() -> Result<()> {
    let version = Version::PREVIOUS;
    let Version { number, commit } = version;
    let folder = version.folder();
    let (source, programs) = (folder.join("source"), folder.join("programs"));
    fs::create_dir_all(&folder)
        .with_context(|| format!("making {}, which needs root", folder.display()))?;
    // another clone may build the same release
    let lock = File::create(folder.with_file_name(format!(".flotilla-{number}.lock")))?;
    lock.lock()?;
    let built_from = folder.join("commit");
    if fs::read_to_string(&built_from).is_ok_and(|built| built == commit)
        && Fleet::previous().is_ok()
    {
        return Ok(());
    }
    println!("Building release {number} ({commit}), up to 10 minutes");
    fs::remove_dir_all(&folder)?;
    for folder in [&source, &programs] {
        fs::create_dir_all(folder).with_context(|| format!("making {}", folder.display()))?;
    }
    unpack(commit, &source)?;
    let target = folder.join("target");
    let mut build = integration::cargo_command();
    // Use the dependencies that the tests have compiled already, which halves the time. They have the
    // features of all crates and of their tests, which cargo selects for any example.
    build
        .args(["build", "--workspace", "--example=serve"])
        .args(["--bin=fleetd", "--bin=fleetctl"])
        .current_dir(&source)
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_BUILD_BUILD_DIR", target_dir())
        .env("CARGO_TARGET_DIR", &target);
    let status = build.status().context("running cargo")?;
    ensure!(status.success(), "release {number} cannot be built");
    for program in ["fleetd", "fleetctl"] {
        fs::copy(target.join("debug").join(program), programs.join(program))?;
    }
    fs::remove_dir_all(&target)?;
    fs::write(&built_from, commit).context("noting the commit")
}

/// Writes the files of a commit into an existing directory.
fn unpack(commit: &str, source: &Path) -> Result<()> {
    let mut archive = Command::new("git");
    let workspace = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
    archive.args(["-C", workspace, "archive", commit]);
    archive.stdout(Stdio::piped());
    let mut archive = archive.spawn().context("running git")?;
    let mut unpack = Command::new("tar");
    unpack.arg("-x").arg("-C").arg(source);
    unpack.stdin(archive.stdout.take().context("no output of git")?);
    let unpacked = run_in_workspace(&mut unpack);
    ensure!(
        archive.wait()?.success(),
        "the repository does not have the commit {commit}: run \"git fetch --unshallow\""
    );
    unpacked
}
