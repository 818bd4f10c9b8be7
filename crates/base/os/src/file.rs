//! Replaces and removes files. All functions block, and return the errors of the operating system.

use std::fs::{self, DirBuilder, DirEntry, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, symlink};
use std::path::Path;

/// Replaces a file that everyone may read. A reader finds the old content or all of the new one.
pub fn replace(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    replace_with(path, |new| create(new, 0o644)?.write_all(content.as_ref()))
}

/// Like [`replace`], and the new content survives a power cut.
pub fn replace_durably(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> io::Result<()> {
    replace_with(path, |new| {
        let mut file = create(new, mode)?;
        file.write_all(content.as_ref())?;
        file.sync_all()
    })?;
    sync_parent(path)
}

/// Like [`replace`], for a symbolic link.
pub fn replace_link(path: &Path, target: impl AsRef<Path>) -> io::Result<()> {
    replace_with(path, |new| symlink(&target, new))
}

/// Lets `create` make a file under a temporary name, and renames it to `path`.
///
/// A path has one writer at a time, so its temporary name can be constant, and crashes leave no
/// growing number of files. systemd and the agent ignore names that begin with `.fleet-`.
fn replace_with(path: &Path, create: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(path.file_name());
    let new = path.with_file_name(format!(".fleet-{hash:016x}.new"));
    let created = match create(&new) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            remove(&new).and_then(|()| create(&new))
        }
        created => created,
    };
    created
        .and_then(|()| fs::rename(&new, path))
        .inspect_err(|_| drop(remove(&new)))
}

/// Creates a file that must not exist yet.
pub fn create(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(mode).open(path)
}

/// Creates a directory and its parents, unless they exist.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(mode).create(path)
}

/// Writes to the disk that a file was created, renamed or removed.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

/// Removes a file, if it exists.
pub fn remove(path: impl AsRef<Path>) -> io::Result<()> {
    if_exists(fs::remove_file(path)).map(drop)
}

/// Removes a directory with its content, if it exists.
pub fn remove_all(path: &Path) -> io::Result<()> {
    if_exists(fs::remove_dir_all(path)).map(drop)
}

/// Turns the error about a missing file into `None`.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The entries of a directory, as far as they can be read.
pub fn entries(directory: impl AsRef<Path>) -> impl Iterator<Item = DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

/// Whether two paths lead to the same file, through whatever links or mounts.
pub fn is_same(first: impl AsRef<Path>, second: impl AsRef<Path>) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    identity(first.as_ref()).is_some_and(|it| identity(second.as_ref()) == Some(it))
}

/// Lets a pipe hold `bytes`, so that its ends wake each other less often. Other files stay as they are.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub fn widen_pipe(pipe: impl std::os::fd::AsFd, bytes: usize) {
    #[cfg(target_os = "linux")]
    {
        use nix::fcntl::{F_GETPIPE_SZ, F_SETPIPE_SZ, fcntl};
        let bytes = bytes.try_into().unwrap_or(0);
        if fcntl(&pipe, F_GETPIPE_SZ).is_ok_and(|it| it < bytes) {
            let _ = fcntl(pipe, F_SETPIPE_SZ(bytes));
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_failed_or_interrupted_replacement_leaves_the_old_file_and_no_obstacle() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("x".repeat(255));
        replace(&path, "old")?;
        let temporary = std::cell::RefCell::default();
        let failed = replace_with(&path, |new| {
            temporary.replace(new.to_owned());
            fs::write(new, "ha").and(Err(ErrorKind::StorageFull.into()))
        });
        assert!(failed.is_err() && fs::read(&path)? == b"old");
        assert_eq!(entries(&directory).count(), 1);

        fs::write(temporary.into_inner(), "left by a crash")?;
        replace_durably(&path, "new", 0o600)?;
        assert_eq!(fs::read(&path)?, b"new");
        assert_eq!(path.metadata()?.mode() & 0o777, 0o600);
        assert_eq!(entries(&directory).count(), 1);
        Ok(())
    }
}
