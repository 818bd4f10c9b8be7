//! The last valid `fleet.conf`, with which a machine boots if the present one is invalid.
//!
//! A reload keeps the previous configuration in the same way. A restart does not: once fleetd has
//! read a valid file since the boot, it refuses an invalid one. The units keep running then, and
//! the operator who restarts fleetd sees the error.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use super::load::{ConfigError, LoadedConfig, load, parse, read_file};

/// The copy, which may have the password of etcd. None unless fleetd runs as a service.
fn copy() -> Option<PathBuf> {
    in_directory("STATE_DIRECTORY", "last-good.conf")
}

/// The file which shows that fleetd has read a valid configuration since the boot.
fn mark() -> Option<PathBuf> {
    in_directory("RUNTIME_DIRECTORY", "configured")
}

fn in_directory(variable: &str, name: &str) -> Option<PathBuf> {
    let directory = std::env::split_paths(&std::env::var_os(variable)?).next()?;
    Some(directory.join(name))
}

/// Loads the configuration with which fleetd starts.
///
/// # Errors
/// It is invalid, and the last good one does not take its place.
pub fn load_for_start(path: Option<&Path>) -> Result<LoadedConfig, ConfigError> {
    match load(path, std::env::vars()) {
        Ok(loaded) => {
            let is_member = Path::new(crate::paths::IDENTITY).exists();
            let option = loaded.config.uncreatable_directory(is_member);
            let problem = option.map(|it| format!("cannot create the directory of {it}"));
            if let Some(earlier) = problem.and_then(|problem| fall_back(&problem)) {
                return Ok(earlier);
            }
            // ignore a failure: a restart then falls back like a boot
            let _ = mark().map(|mark| std::fs::write(mark, ""));
            Ok(loaded)
        }
        Err(error) => fall_back(&error).ok_or(error),
    }
}

fn fall_back(error: &dyn Display) -> Option<LoadedConfig> {
    let copy = copy().filter(|_| mark().is_some_and(|mark| !mark.exists()))?;
    let mut loaded = load(Some(&copy), std::env::vars()).ok()?;
    let warning = format!(
        "invalid configuration, starting with the previous one in {}: {error}",
        copy.display()
    );
    loaded.warnings.insert(0, warning);
    Some(loaded)
}

/// Keeps a copy of the configuration, unless it is invalid.
pub(crate) fn save_if_valid(path: Option<&Path>) -> io::Result<()> {
    let (Some(copy), Ok(text)) = (copy(), path.map(read_file).transpose()) else {
        return Ok(());
    };
    let is_valid = parse(path.zip(text.as_deref()), std::env::vars()).is_ok();
    let text = text.unwrap_or_default();
    if !is_valid || read_file(&copy).is_ok_and(|saved| saved == text) {
        return Ok(());
    }
    os::file::replace_durably(&copy, text, 0o600)
}
