//! `cargo xtask package`: builds packages of Flotilla for the usual distributions.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};

use crate::build::{run_in_workspace, target_dir};
use crate::deps;
use crate::test::programs::cargo_test;

/// The version of the C library from which on the programs run: that of RHEL 8 and Debian 10.
const GLIBC: &str = "2.28";

/// Links programs against an older C library than this machine's. It brings the linker, zig.
const ZIGBUILD: [&str; 2] = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"];

const RUST_FOR_MACOS: [&str; 2] = ["rust=1.94.0", "rust-std-aarch64-apple-darwin=1.94.0"];

/// The Debian releases on which `--test` installs the package.
const DEBIAN_RELEASES: [&str; 4] = ["bullseye", "bookworm", "trixie", "forky"];

/// Options of `cargo xtask package`.
#[derive(Args)]
pub(crate) struct Options {
    /// Package fleetd and fleetctl from this directory instead of building them
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Version of the packages, such as 1.2.0~rc1, instead of that of the programs
    #[arg(long)]
    version: Option<String>,
    /// Then install, upgrade and remove the .deb on machines with Debian 11, 12, 13 and testing
    #[arg(long)]
    test: bool,
    /// Kinds of packages to build [default: all]
    formats: Vec<Format>,
}

/// Builds all packages, and tests the .deb.
pub(crate) const WITH_TESTS: Options = Options {
    programs: None,
    version: None,
    test: true,
    formats: Vec::new(),
};

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    /// Debian, Ubuntu
    Deb,
    /// Fedora, RHEL, SUSE
    Rpm,
    /// An archive to unpack at /
    Tar,
    /// A system extension for machines with a read-only /usr
    Sysext,
    /// fleetctl alone, as a .deb and as an archive
    Client,
}

/// Builds the packages in `target/package`.
///
/// # Errors
/// A required program is missing, or the build fails.
pub(crate) fn run(options: &Options) -> Result<()> {
    deps::ensure(&[deps::PACKAGING])?;
    let programs = match &options.programs {
        Some(programs) => programs.canonicalize(),
        None => build_programs()?.canonicalize(),
    };
    let programs = programs.context("the directory of the programs")?;
    let output = target_dir().join("package");
    let mut script = Command::new("sh");
    script.arg("packaging/build.sh");
    script.arg("--programs").arg(&programs);
    script.arg("--output").arg(&output);
    script.arg("--docs").arg(crate::docs::build()?);
    if let Some(version) = &options.version {
        script.arg("--version").arg(version);
    }
    let formats = options.formats.iter().filter_map(Format::to_possible_value);
    script.args(formats.map(|format| format.get_name().to_owned()));
    run_in_workspace(&mut script)?;
    println!("Packages are in {}", output.display());
    if options.test {
        test_deb(&programs)?;
    }
    Ok(())
}

/// Runs the story of the Debian package on machines with each release.
fn test_deb(programs: &Path) -> Result<()> {
    deps::ensure(&[deps::BUILD, deps::LAB, deps::RELEASES])?;
    for release in DEBIAN_RELEASES {
        println!("== the package on Debian {release}");
        let variables = [
            ("FLOTILLA_PROFILE", programs.as_os_str()),
            ("FLOTILLA_RELEASE", release.as_ref()),
        ];
        let mut story = cargo_test();
        story.args(["--test=machines", "--", "packages::a_deb"]);
        run_in_workspace(story.envs(variables))?;
    }
    Ok(())
}

/// Builds optimized programs that run with all C libraries since [`GLIBC`], and returns their
/// directory.
fn build_programs() -> Result<PathBuf> {
    deps::ensure(&[deps::BUILD])?;
    let tools = zigbuild()?;
    let target = format!("{}-unknown-linux-gnu", env::consts::ARCH);
    println!("Building fleetd and fleetctl: up to 25 minutes the first time");
    let mut build = Command::new(tools.join("cargo-zigbuild"));
    build
        .args([
            "zigbuild",
            "--release",
            "--package",
            "fleetd",
            "--package",
            "fleetctl",
        ])
        .args(["--target", &format!("{target}.{GLIBC}")])
        .env("PATH", path_with([tools])?);
    run_in_workspace(&mut build)?;
    Ok(target_dir().join(target).join("release"))
}

/// Checks that fleetctl compiles for macOS; linking would need Apple's SDK. rustup may lack that target,
/// so this takes conda-forge's Rust.
///
/// # Errors
/// micromamba is missing, or the build fails.
pub(crate) fn check_for_macos() -> Result<()> {
    let rust = integration::conda_environment("rust-for-macos", &RUST_FOR_MACOS)?.join("bin");
    let tools = zigbuild()?;
    let mut build = Command::new(tools.join("cargo-zigbuild"));
    build.args([
        "check",
        "--package=fleetctl",
        "--target=aarch64-apple-darwin",
    ]);
    build
        .env("CARGO", rust.join("cargo"))
        .env("RUSTC", rust.join("rustc"));
    build.env("CARGO_TARGET_DIR", target_dir().join("macos"));
    build.env("CARGO_INCREMENTAL", "0");
    run_in_workspace(build.env("PATH", path_with([tools, rust])?))
}

/// Installs zig and its driver for cargo, and returns the directory with their programs.
fn zigbuild() -> Result<PathBuf> {
    let tools = target_dir().join("zigbuild");
    if !tools.join("bin/cargo-zigbuild").exists() {
        run_in_workspace(Command::new("python3").args(["-m", "venv"]).arg(&tools))?;
        let mut pip = Command::new(tools.join("bin/pip"));
        run_in_workspace(pip.args(["install", "--quiet"]).args(ZIGBUILD))?;
    }
    Ok(tools.join("bin"))
}

/// `$PATH` with other directories in front.
fn path_with(directories: impl IntoIterator<Item = PathBuf>) -> Result<std::ffi::OsString> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::join_paths(directories.into_iter().chain(env::split_paths(&path)))
        .context("extending PATH")
}
