//! The git commit of a directory.

use std::path::Path;
use std::time::Duration;

use os::command;
use os::program::Run;

/// Maximum time of one command of git.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The commit that is checked out, with `-dirty` if files of the directory differ from it. Empty if
/// the commit does not have the directory, or git does not tell.
pub(crate) fn commit(directory: &Path) -> String {
    let Some(found) = git(directory, &["rev-parse", "HEAD", "HEAD:./"]) else {
        return commit_of_other_owner(directory).unwrap_or_default();
    };
    let commit = found.lines().next().unwrap_or_default();
    match git(directory, &["status", "--porcelain", "--", "."]) {
        Some(changes) if changes.is_empty() => commit.to_owned(),
        _ => format!("{commit}-dirty"),
    }
}

/// The commit of a checkout that git does not trust. Its files are not compared, because that would run
/// the filters which its owner has configured.
fn commit_of_other_owner(directory: &Path) -> Option<String> {
    if git(directory, &["rev-parse", "HEAD"]).is_some() {
        return None;
    }
    let found = git(directory, &["-c", "safe.directory=*", "rev-parse", "HEAD"])?;
    Some(format!("{}-unverified", found.trim()))
}

/// Runs git so that it writes nothing, and starts no file system monitor that the repository names.
fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = command!("git");
    // a relative GIT_DIR, as in a hook, is meant from the working directory of fleetctl
    if let Some(path) = std::env::var_os("GIT_DIR").filter(|path| Path::new(path).is_relative()) {
        let base = std::env::current_dir().ok()?;
        let tree = std::env::var_os("GIT_WORK_TREE").unwrap_or_default();
        command.env("GIT_DIR", base.join(path));
        command.env("GIT_WORK_TREE", base.join(tree));
    }
    command
        .args(["--no-optional-locks", "-c", "core.fsmonitor=false"])
        .args(arguments)
        .current_dir(directory)
        .run_blocking(TIMEOUT)
        .ok()
}
