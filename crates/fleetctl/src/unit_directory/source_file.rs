//! Reads the files below a directory.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use fleet::credentials::is_credential_name;
use fleet::limits::CREDENTIAL;
use unitfile::{UnitFile, UnitName, UnitType};

use super::DirectoryError;
use crate::local_file::{self, MAX_SOURCE_BYTES};

/// The directory whose files are credentials.
const CREDENTIALS: &str = "credentials";
/// The endings of directories with links that enable units.
const ENABLING_LINKS: [&str; 3] = [".wants", ".requires", ".upholds"];

/// A file below the directory.
#[derive(Debug)]
pub(crate) struct SourceFile {
    /// The path below the directory.
    pub(crate) path: PathBuf,
    pub(crate) kind: FileKind,
    /// The content; empty for [`FileKind::Other`].
    pub(crate) content: Vec<u8>,
    /// The unit of the directory that the file is a link to.
    pub(crate) link_target: Option<UnitName>,
}

/// What a file is to systemd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// The file of a unit.
    Unit(UnitName),
    /// A file such as `web.service.d/limits.conf`.
    DropIn {
        /// The name of its directory without `.d`.
        target: String,
        file_name: String,
    },
    /// The value of a credential, such as `credentials/nginx.conf`.
    Credential(String),
    /// systemd does not read the file.
    Other,
}

impl SourceFile {
    /// A file without content.
    pub(crate) fn new(path: PathBuf) -> Result<Self, DirectoryError> {
        Ok(SourceFile {
            kind: kind(&path)?,
            path,
            content: Vec::new(),
            link_target: None,
        })
    }

    /// Reads a single file, as if its directory had no other.
    ///
    /// # Errors
    /// The file cannot be read, or has no valid name.
    pub(crate) fn read(path: &Path) -> Result<Self, DirectoryError> {
        let content = local_file::read(path, MAX_SOURCE_BYTES).map_err(read_error(path))?;
        let name = path.file_name().unwrap_or(path.as_os_str());
        let file = SourceFile::new(name.into())?;
        Ok(SourceFile { content, ..file })
    }

    pub(crate) fn parse(&self) -> Result<UnitFile, DirectoryError> {
        UnitFile::parse(&self.content).map_err(|source| DirectoryError::Parse {
            path: self.path.clone(),
            source,
        })
    }
}

/// Reads all files below a directory, ordered by path. Hidden ones are left out, as by systemd: a
/// repository has its history there, and editors their copies.
pub(crate) fn read_source_files(root: &Path) -> Result<Vec<SourceFile>, DirectoryError> {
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
                return Err(DirectoryError::Loop(opened.below));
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
    fn read(root: &Path, below: PathBuf) -> Result<Self, DirectoryError> {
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

/// What a file is, by its path below the directory.
fn kind(path: &Path) -> Result<FileKind, DirectoryError> {
    let name = |component: Component<'_>| component.as_os_str().to_string_lossy().into_owned();
    let mut components: Vec<String> = path.components().map(name).collect();
    let file_name = components.pop().unwrap_or_default();
    if components.first().is_some_and(|first| first == CREDENTIALS) {
        return if components.len() == 1 && is_credential_name(&file_name) {
            Ok(FileKind::Credential(file_name))
        } else {
            Err(DirectoryError::Credential(path.to_owned()))
        };
    }
    let parent = components.pop().unwrap_or_default();
    if enables_units(&parent) {
        return Err(DirectoryError::EnablingLink(path.to_owned()));
    }
    if let Some(target) = parent.strip_suffix(".d").filter(|name| has_unit_type(name)) {
        return Ok(if file_name.ends_with(".conf") {
            FileKind::DropIn {
                target: target.to_owned(),
                file_name,
            }
        } else {
            FileKind::Other
        });
    }
    if !file_name.contains('.') || !has_unit_type(&file_name) {
        return Ok(FileKind::Other);
    }
    match UnitName::parse(&file_name) {
        Ok(name) => Ok(FileKind::Unit(name)),
        Err(source) => Err(DirectoryError::Name {
            path: path.to_owned(),
            source,
        }),
    }
}

fn enables_units(directory: &str) -> bool {
    let mut endings = ENABLING_LINKS.iter();
    endings.any(|ending| directory.strip_suffix(ending).is_some_and(has_unit_type))
}

/// Whether a name is a type of unit, such as `service`, or ends in one.
fn has_unit_type(name: &str) -> bool {
    let suffix = name.rsplit('.').next().unwrap_or_default();
    UnitType::from_suffix(suffix).is_some()
}

fn read_error(path: &Path) -> impl Fn(std::io::Error) -> DirectoryError {
    let path = path.to_owned();
    move |source| DirectoryError::Io {
        path: path.clone(),
        source,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::symlink;

    use super::*;

    fn describe(path: &str) -> String {
        match kind(Path::new(path)) {
            Ok(FileKind::Unit(name)) => format!("unit {name}"),
            Ok(FileKind::DropIn { target, file_name }) => format!("{file_name} for {target}"),
            Ok(FileKind::Credential(name)) => format!("credential {name}"),
            Ok(FileKind::Other) => "other".to_owned(),
            Err(error) => crate::output::error_chain(&error),
        }
    }

    #[test]
    fn paths_tell_what_a_file_is() {
        for (path, expected) in [
            ("web@.service", "unit web@.service"),
            ("app/backup.timer", "unit backup.timer"),
            ("web.service.d/10-a.conf", "10-a.conf for web.service"),
            ("app/service.d/a.conf", "a.conf for service"),
            ("web-.service.d/a.conf", "a.conf for web-.service"),
            ("web.service.d/a.conf~", "other"),
            ("web.service.d/README", "other"),
            ("conf.d/a.conf", "other"),
            ("web.service~", "other"),
            ("web.service.bak", "other"),
            ("service", "other"),
            ("README.md", "other"),
            (
                "we b.service",
                "we b.service: invalid character ' ' in unit name",
            ),
            (
                "multi-user.target.wants/web.service",
                "multi-user.target.wants/web.service: links that enable units are not supported; \
                 use [Install] in the unit file",
            ),
        ] {
            assert_eq!(describe(path), expected);
        }
        assert_eq!(describe("credentials/nginx.conf"), "credential nginx.conf");
        assert!(describe("credentials/a/b").contains("not the name of a credential"));
        assert_eq!(describe("app/credentials/password"), "other");
    }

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
        assert!(matches!(error, DirectoryError::Loop(path) if path == Path::new("app/loop")));
    }
}
