//! Files that only their owner can read.

use std::fs::Metadata;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use tempfile::NamedTempFile;

use crate::Error;

/// Creates or replaces a file with mode 0600, as a whole.
///
/// # Errors
/// If the file cannot be written.
pub fn replace_private_file(path: &Path, content: &[u8]) -> Result<(), Error> {
    write_private_file(path, content, true, None)
}

/// Writes a file with mode 0600, or with the owner and mode of `like` if this process may give it that
/// owner. An interruption leaves either no file or the whole file.
///
/// # Errors
/// If the file cannot be written, or exists and `replace` is false.
pub(crate) fn write_private_file(
    path: &Path,
    content: &[u8],
    replace: bool,
    like: Option<&Metadata>,
) -> Result<(), Error> {
    let directory = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    // temporary files have mode 0600
    let mut file = NamedTempFile::new_in(directory).map_err(Error::write(path))?;
    if let Some(like) = like
        && fchown(&file, Some(like.uid()), Some(like.gid())).is_ok()
    {
        let changed = file.as_file().set_permissions(like.permissions());
        changed.map_err(Error::write(path))?;
    }
    file.write_all(content)
        .and_then(|()| file.as_file().sync_all())
        .map_err(Error::write(path))?;
    let persisted = if replace {
        file.persist(path)
    } else {
        file.persist_noclobber(path)
    };
    persisted
        .map(drop)
        .map_err(|error| Error::write(path)(error.error))
}
