//! Builds the test programs, and checks the lints in the same pass.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use integration::cargo_with_lints;
use serde::Deserialize;

use crate::build::{run_in_workspace, target_dir, workspace};

/// A program with the tests of a crate.
pub(crate) struct TestProgram {
    pub(crate) path: PathBuf,
    /// The directory of the crate, in which the tests run.
    pub(crate) directory: PathBuf,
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

/// The result of a build.
pub(super) struct Build {
    /// The test programs that need no machines.
    pub(super) programs: Vec<TestProgram>,
    has_warnings: bool,
}

impl Build {
    /// Returns the test programs if neither the compiler nor clippy has warned.
    pub(super) fn without_warnings(self) -> Result<Vec<TestProgram>> {
        ensure!(!self.has_warnings, "the build has warnings");
        Ok(self.programs)
    }
}

/// `cargo test` for the programs that [`build`] makes.
pub(crate) fn cargo_test() -> Command {
    cargo_with_lints("test")
}

/// Builds all targets.
///
/// # Errors
/// The compiler or clippy has reported an error.
pub(super) fn build() -> Result<Build> {
    let mut build = run_build(cargo_test().arg("--no-run"))?;
    // cargo builds these only if they are named
    let named = run_build(cargo_test().args(["--no-run", "--test=machines", "--bench=*"]))?;
    build.has_warnings |= named.has_warnings;
    flush()?;
    Ok(build)
}

/// Builds the stories and the programs that they run on machines, and returns the program of the stories.
pub(crate) fn build_for_stories() -> Result<TestProgram> {
    let mut cargo = cargo_with_lints("build");
    cargo.args(["--bin=fleetd", "--bin=fleetctl"]);
    let build = run_build(cargo.args(["--test=machines", "--test=conformance", "--test=pid1"]))?;
    let mut programs = build.programs.into_iter();
    let stories = programs.find(|program| program.name.starts_with("integration/"));
    stories.context("cargo built no stories")
}

/// Waits until the build is written to the disk. If tests ran during that, their stores would stall
/// for seconds.
pub(crate) fn flush() -> Result<()> {
    run_in_workspace(Command::new("sync").arg("--file-system").arg(target_dir()))
}

fn run_build(cargo: &mut Command) -> Result<Build> {
    let mut cargo = cargo
        .args(["--quiet", "--message-format=json"])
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
    Ok(Build {
        programs,
        has_warnings,
    })
}

fn name_of(target: &Target) -> String {
    let path = &target.src_path;
    let relative = path.strip_prefix(workspace()).unwrap_or(path);
    relative.display().to_string()
}
