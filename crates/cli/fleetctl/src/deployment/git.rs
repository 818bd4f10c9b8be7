//! The git commit of a directory.

use std::path::Path;
use std::process::{Command, Stdio};

/// The commit that is checked out, with `-dirty` if files of the directory differ from it. Empty if
/// the commit does not have the directory, or git does not tell.
pub(crate) fn commit(directory: &Path) -> String {
    let Some(found) = git(directory, &["rev-parse", "HEAD", "HEAD:./"]) else {
        return String::new();
    };
    let commit = found.lines().next().unwrap_or_default();
    match git(directory, &["status", "--porcelain", "--", "."]) {
        Some(changes) if changes.is_empty() => commit.to_owned(),
        _ => format!("{commit}-dirty"),
    }
}

/// Runs git so that it writes nothing, and starts no file system monitor that the repository names.
fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(["--no-optional-locks", "-c", "core.fsmonitor=false"])
        .args(arguments)
        .current_dir(directory)
        .stdin(Stdio::null())
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}
