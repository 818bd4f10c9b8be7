//! Runs cargo from a program that cargo has started.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The absolute path of cargo's target directory, which `$CARGO_TARGET_DIR` or `build.target-dir`
/// in cargo's configuration may have moved.
pub fn target_dir() -> PathBuf {
    static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
        let workspace = workspace();
        let directory = std::env::var_os("CARGO_TARGET_DIR")
            .map(PathBuf::from)
            .or_else(|| configured_target_dir(&workspace));
        workspace.join(directory.unwrap_or_else(|| PathBuf::from("target")))
    });
    DIRECTORY.clone()
}

fn configured_target_dir(workspace: &Path) -> Option<PathBuf> {
    let mut cargo = cargo_command();
    cargo.args(["metadata", "--no-deps", "--format-version=1"]);
    let output = cargo.current_dir(workspace).output().ok()?;
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
    metadata["target_directory"].as_str().map(PathBuf::from)
}

/// The cargo that runs this program, else the one in the search path.
///
/// It does not inherit the variables that describe this package. The build script of `ring` watches
/// them, so each caller would compile everything again that depends on TLS.
pub fn cargo_command() -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// The cargo for the debug build that the demo and the tests share. Clippy's driver takes the place of
/// the compiler, because `cargo clippy` would compile every crate and every dependency once more.
///
/// It selects the whole workspace: for single packages, cargo would build the dependencies again,
/// with fewer features.
pub fn cargo_with_lints(verb: &str) -> Command {
    let mut command = cargo_command();
    command.args([verb, "--workspace"]);
    command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    command.current_dir(workspace());
    command
}

/// The root directory of the workspace.
pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("")
}
