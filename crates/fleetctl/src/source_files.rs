//! Reads the files below a directory.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use directory::{DirectoryError, FileKind, SourceFile};
use fleet::limits::CREDENTIAL;
use unitfile::UnitName;

use crate::local_file::{self, MAX_SOURCE_BYTES};

/// Why the files of a directory cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// A file or directory cannot be read.
    #[error("cannot read {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A link to a directory that contains the link.
    #[error("{}: the link leads back to a directory that contains it", .0.display())]
    Loop(PathBuf),
    /// The path is not valid for a file of its kind.
    #[error(transparent)]
    Path(#[from] DirectoryError),
}

/// Reads a single file, as if its directory had no other.
///
/// # Errors
/// The file cannot be read, or has no valid name.
pub(crate) fn read_source_file(path: &Path) -> Result<SourceFile, ReadError> {
    let content = local_file::read(path, MAX_SOURCE_BYTES).map_err(read_error(path))?;
    let name = path.file_name().unwrap_or(path.as_os_str());
    let file = SourceFile::new(name.into())?;
    Ok(SourceFile { content, ..file })
}

/// Reads all files below a directory, ordered by path. Hidden ones are left out, as by systemd: a
/// repository has its history there, and editors their copies.
pub(crate) fn read_source_files(root: &Path) -> Result<Vec<SourceFile>, ReadError> {
    let canonical_root = fs::canonicalize(root).map_err(read_error(root))?;
    let mut files = Vec::new();
    // the directory that is being read, after those that contain it
    let mut directories = vec![OpenDirectory::read(root, PathBuf::new())?];
    while let Some(directory) = directories.last_mut() {
        let Some(name) = directory.names.pop() else {
            directories.pop();
            continue;
        };
        let path = directory.below.join(name);
        let full_path = root.join(&path);
        let metadata = fs::metadata(&full_path).map_err(read_error(&full_path))?;
        if metadata.is_dir() {
            let opened = OpenDirectory::read(root, path)?;
            if directories.iter().any(|it| it.identity == opened.identity) {
                return Err(ReadError::Loop(opened.below));
            }
            directories.push(opened);
            continue;
        }
        let mut file = SourceFile::new(path)?;
        if let Some(max_bytes) = max_bytes(&file.kind) {
            let content = local_file::read_found(&full_path, max_bytes);
            file.content = content.map_err(read_error(&full_path))?;
            file.link_target = link_target(&full_path, &canonical_root);
        }
        files.push(file);
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

/// A directory of which some files are not read yet.
struct OpenDirectory {
    /// The path below the root.
    below: PathBuf,
    /// The device and the number. Links to the directory have the same, unlike its path, and deep paths
    /// are expensive to resolve.
    identity: (u64, u64),
    /// The names of the files that are not hidden.
    names: Vec<OsString>,
}

impl OpenDirectory {
    fn read(root: &Path, below: PathBuf) -> Result<Self, ReadError> {
        // without the slash that joining an empty path appends
        let path: PathBuf = root.join(&below).components().collect();
        let metadata = fs::metadata(&path).map_err(read_error(&path))?;
        let entries = fs::read_dir(&path).map_err(read_error(&path))?;
        let names: io::Result<Vec<OsString>> = entries
            .map(|entry| Ok(entry?.file_name()))
            .filter(|name| !matches!(name, Ok(name) if name.as_encoded_bytes().starts_with(b".")))
            .collect();
        Ok(OpenDirectory {
            below,
            identity: (metadata.dev(), metadata.ino()),
            names: names.map_err(read_error(&path))?,
        })
    }
}

/// How much of a file is read. `None` if its content does not matter.
fn max_bytes(kind: &FileKind) -> Option<usize> {
    match kind {
        FileKind::Unit(_) | FileKind::DropIn { .. } => Some(MAX_SOURCE_BYTES),
        FileKind::Credential(_) => Some(CREDENTIAL.max),
        FileKind::Other => None,
    }
}

/// The unit of the directory that a file is a link to. Links to files elsewhere only lend their
/// content.
fn link_target(path: &Path, canonical_root: &Path) -> Option<UnitName> {
    if !path.is_symlink() {
        return None;
    }
    let target = fs::canonicalize(path).ok()?;
    let name = target.strip_prefix(canonical_root).ok()?.file_name()?;
    UnitName::parse(name.to_str()?).ok()
}

fn read_error(path: &Path) -> impl Fn(std::io::Error) -> ReadError {
    let path = path.to_owned();
    move |source| ReadError::Io {
        path: path.clone(),
        source,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_and_hidden_files_are_not_read() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        fs::create_dir_all(at(".git/hooks")).unwrap();
        fs::create_dir(at("app")).unwrap();
        fs::write(at(".git/hooks/x.service"), "x").unwrap();
        fs::write(at("app/web@.service"), "y").unwrap();
        symlink("app/web@.service", at("web@1.service")).unwrap();
        symlink("/dev/null", at("null.service")).unwrap();
        let files = read_source_files(root.path()).unwrap();
        let found: Vec<_> = files
            .iter()
            .map(|file| (file.path.to_str().unwrap(), file.content.len()))
            .collect();
        assert_eq!(
            found,
            [
                ("app/web@.service", 1),
                ("null.service", 0),
                ("web@1.service", 1)
            ]
        );
        let target = files[2].link_target.as_ref().map(UnitName::as_str);
        assert_eq!(target, Some("web@.service"));

        let deep = "d/".repeat(900);
        fs::create_dir_all(at(&deep)).unwrap();
        fs::write(at(&format!("{deep}deep.service")), "z").unwrap();
        assert_eq!(read_source_files(root.path()).unwrap().len(), 4);

        symlink("..", at("app/loop")).unwrap();
        let error = read_source_files(root.path()).unwrap_err();
        assert!(matches!(error, ReadError::Loop(path) if path == Path::new("app/loop")));
    }
}
