//! The programs and file operations of tasks. Their duration depends on the amount of data, so they
//! have no time limit; fleetd ends a task that it no longer needs.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Context, Result, bail};
use model::volume::VolumeName;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use os::command;
use os::program::{BlockingProcess, Command, NO_LIMIT, Run};

/// Runs a program, and returns its output.
macro_rules! run {
    ($($word:expr),+ $(,)?) => {
        $crate::task::command::output(&mut os::command!($($word),+))
    };
}

pub(super) use run;

/// Makes rsync keep owners, modes, times, hard links, ACLs, extended attributes and holes.
pub(super) const EXACT: [&str; 5] = [
    "-aHAXS",
    "--delete",
    "--inplace",
    "--no-whole-file",
    "--modify-window=-1",
];

pub(super) fn output(command: &mut Command) -> Result<String> {
    Ok(command.run_blocking(NO_LIMIT)?)
}

/// Waits for the end, and returns the rest of the output. `tolerated` is an exit code beside 0.
pub(super) fn finish(process: BlockingProcess, tolerated: i32) -> Result<String> {
    match process.wait(NO_LIMIT)? {
        ended if ended.status.code() == Some(tolerated) => Ok(ended.output),
        ended => Ok(ended.checked()?),
    }
}

/// Whether a program is on the search path.
pub(crate) fn is_installed(program: &str) -> bool {
    os::program::find(program).is_ok()
}

/// Waits for the lock of a volume. Programs inherit it, so it lasts until the last of them has ended.
pub(super) fn lock(volume: &VolumeName) -> Result<File> {
    let file = File::create(Path::new(crate::TASK_DIRECTORY).join(volume.file_name()))?;
    fcntl(&file, FcntlArg::F_SETFD(FdFlag::empty()))?;
    file.lock()?;
    Ok(file)
}

/// Creates a directory with its parents, unless it exists.
pub(super) fn create_directory(path: &Path, mode: u32) -> Result<()> {
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        let is_private = parent.ends_with("var/lib/private");
        create_directory(parent, if is_private { 0o700 } else { 0o755 })?;
    }
    let created = DirBuilder::new().recursive(true).mode(mode).create(path);
    created.with_context(|| format!("cannot create {}", path.display()))
}

/// Deletes a directory, if it exists, but no file system that is mounted in it.
pub(super) fn remove(path: &Path) -> Result<()> {
    if fs::symlink_metadata(path).is_ok() {
        run!("rm", "-rf", "--one-file-system", "--", path)?;
    }
    Ok(())
}

/// Renames a file, and writes that to the disk.
pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    let renamed = fs::rename(from, to).and_then(|()| {
        let mut parents = [from, to].into_iter().filter_map(Path::parent);
        parents.try_for_each(|parent| File::open(parent)?.sync_all())
    });
    renamed.with_context(|| format!("cannot rename {} to {}", from.display(), to.display()))
}

/// Writes all changes of the file system with `path` to the disk.
pub(super) fn sync(path: &Path) -> Result<()> {
    let synced = File::open(path).and_then(|file| Ok(nix::unistd::syncfs(file)?));
    synced.with_context(|| format!("cannot write {} to the disk", path.display()))
}

/// Fails unless `bytes` fit beside `path`, with some room left for the rest of the machine.
pub(super) fn require_space(path: &Path, bytes: u64) -> Result<()> {
    let room = crate::files::space(path)?.room();
    if bytes > room {
        let [needed, free] = [bytes, room].map(|bytes| bytes >> 20);
        bail!(
            "too little space for {}: it needs {needed} MiB, and {free} MiB are free",
            path.display()
        );
    }
    Ok(())
}

/// Makes `to` an exact copy of `from`, and writes only the blocks that differ.
pub(super) fn copy_locally(from: &Path, to: &Path) -> Result<()> {
    let mut rsync = command!("rsync", "--numeric-ids", "--ignore-times");
    output(rsync.args(EXACT).arg(from.join("")).arg(to))?;
    sync(to)
}
