//! Builds the test programs, and checks the lints in the same pass.
//!
//! `cargo clippy` would compile every crate and every dependency once more. Here clippy's driver
//! takes the place of the compiler for the crates of the workspace.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::build::workspace;

/// A program with the tests of a crate.
pub(super) struct TestProgram {
    pub(super) path: PathBuf,
    /// The directory of the crate, in which the tests run.
    pub(super) directory: PathBuf,
    /// The root of its source code, relative to the workspace.
    pub(super) name: String,
}

/// A line of cargo's `--message-format=json`.
#[derive(Deserialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
enum Report {
    CompilerArtifact {
        manifest_path: PathBuf,
        target: Target,
        profile: Profile,
        executable: Option<PathBuf>,
    },
    CompilerMessage {
        message: Diagnostic,
    },
    #[serde(other)]
    Other,
}

#[derive(Deserialize)]
struct Target {
    src_path: PathBuf,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

#[derive(Deserialize)]
struct Diagnostic {
    rendered: String,
}

/// `cargo test` for the programs that [`build`] makes.
///
/// It names the whole workspace: for single packages, cargo would build the dependencies again,
/// with fewer features.
pub(super) fn cargo_test() -> Command {
    let mut command = integration::cargo_command(&[]);
    command.args(["test", "--workspace"]);
    command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    command.current_dir(workspace());
    command
}

/// Builds all targets, and returns the test programs that need no machines.
///
/// # Errors
/// The compiler or clippy has reported an error or a warning.
pub(super) fn build() -> Result<Vec<TestProgram>> {
    let programs = build_targets(&[])?;
    // cargo builds these only if they are named
    build_targets(&["--test=machines", "--bench=*"])?;
    Ok(programs)
}

fn build_targets(targets: &[&str]) -> Result<Vec<TestProgram>> {
    let mut cargo = cargo_test()
        .args(["--no-run", "--quiet", "--message-format=json"])
        .args(targets)
        .stdout(Stdio::piped())
        .spawn()
        .context("running cargo")?;
    let output = BufReader::new(cargo.stdout.take().context("cargo has no output")?);
    let (mut programs, mut has_warnings) = (Vec::new(), false);
    for line in output.lines() {
        let line = line.context("reading the output of cargo")?;
        match serde_json::from_str(&line).with_context(|| format!("cargo printed {line}"))? {
            Report::CompilerArtifact {
                manifest_path,
                target,
                profile: Profile { test: true },
                executable: Some(path),
            } => programs.push(TestProgram {
                path,
                directory: manifest_path.with_file_name(""),
                name: name_of(&target),
            }),
            // cargo repeats the warnings of crates that it does not compile again
            Report::CompilerMessage { message } => {
                eprint!("{}", message.rendered);
                has_warnings = true;
            }
            Report::CompilerArtifact { .. } | Report::Other => {}
        }
    }
    let status = cargo.wait().context("waiting for cargo")?;
    ensure!(status.success(), "cargo failed ({status})");
    ensure!(!has_warnings, "the build has warnings");
    Ok(programs)
}

fn name_of(target: &Target) -> String {
    let path = &target.src_path;
    let relative = path.strip_prefix(workspace()).unwrap_or(path);
    relative.display().to_string()
}
