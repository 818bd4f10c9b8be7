//! The compiler and the linker for another processor, system or C library than this machine's.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::build::{run_in_workspace, target_dir};

/// Links programs against an older C library than this machine's. It brings the linker, zig.
const ZIGBUILD: [&str; 2] = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"];

/// A version of Rust for which conda-forge has the standard libraries of arm64 Linux and macOS.
const CONDA_RUST: &str = "1.94.0";

/// Returns `cargo-zigbuild` with a Rust that has the target, and the directory of the target's profiles.
/// That is the installed Rust if possible, and otherwise conda-forge's.
pub(super) fn cargo_for(target: &str) -> Result<(Command, PathBuf)> {
    let tools = zigbuild()?;
    let mut cargo = Command::new(tools.join("cargo-zigbuild"));
    let (mut path, mut output) = (vec![tools], target_dir());
    if !is_installed(target) {
        let rust = conda_rust(target)?;
        cargo.env("CARGO", rust.join("cargo"));
        cargo.env("RUSTC", rust.join("rustc"));
        path.push(rust);
        // two compilers in one directory would replace each other's build scripts
        output.push("conda-rust");
    }
    path.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    cargo.env("PATH", env::join_paths(path).context("extending PATH")?);
    cargo.env("CARGO_TARGET_DIR", &output);
    cargo.env("CARGO_INCREMENTAL", "0");
    Ok((cargo, output.join(target)))
}

fn is_installed(target: &str) -> bool {
    let mut rustc = Command::new("rustc");
    rustc.args(["--print=target-libdir", "--target", target]);
    let answer = rustc.output();
    answer.is_ok_and(|it| Path::new(String::from_utf8_lossy(&it.stdout).trim()).is_dir())
}

/// Installs conda-forge's Rust, and returns the directory with its programs.
fn conda_rust(target: &str) -> Result<PathBuf> {
    let compiler = format!("rust={CONDA_RUST}");
    let library = format!("rust-std-{target}={CONDA_RUST}");
    let prefix = integration::conda_environment(&format!("rust-{target}"), &[&compiler, &library]);
    let remedy = format!("run \"rustup target add {target}\", or install micromamba");
    Ok(prefix
        .context(format!("Rust lacks a target; {remedy}"))?
        .join("bin"))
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
