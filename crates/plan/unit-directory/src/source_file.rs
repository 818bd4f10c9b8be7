//! The files below a directory, and what each is to systemd.

use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use model::credentials::is_credential_name;
use unitfile::{UnitFile, UnitName, UnitType};

use crate::DirectoryError;

/// The directory whose files are credentials.
pub const CREDENTIALS: &str = "credentials";

/// The endings of directories with enabling links, and the options that they stand for.
const DEPENDENCIES: [(&str, &str); 3] = [
    (".wants", "Wants"),
    (".requires", "Requires"),
    (".upholds", "Upholds"),
];

/// A file below the directory.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// The path below the directory.
    pub path: PathBuf,
    /// What the file is to systemd.
    pub kind: FileKind,
    /// The content; empty for [`FileKind::Other`].
    pub content: Vec<u8>,
    /// The unit of the directory that the file is a link to.
    pub link_target: Option<UnitName>,
    /// The files from which the content was assembled, such as a Quadlet and its drop-ins. Empty if
    /// the content is that of `path`.
    pub parts: Vec<SourcePart>,
}

/// A file whose text is a part of a [`SourceFile`].
#[derive(Debug, Clone)]
pub struct SourcePart {
    pub(crate) path: PathBuf,
    /// The numbers that its lines have in the assembled content.
    pub(crate) lines: Range<usize>,
}

/// What a file is to systemd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileKind {
    /// The file of a unit.
    Unit(UnitName),
    /// A file such as `web.service.d/limits.conf`.
    DropIn {
        /// The name of its directory without `.d`.
        target: String,
        /// The name of the file.
        file_name: String,
    },
    /// The value of a credential, such as `credentials/nginx.conf`.
    Credential(String),
    /// systemd does not read the file.
    Other,
}

impl SourceFile {
    /// A file without content.
    ///
    /// # Errors
    /// The path is not valid for a file of its kind.
    pub fn new(path: PathBuf) -> Result<Self, DirectoryError> {
        Ok(SourceFile {
            kind: kind(&path)?,
            path,
            content: Vec::new(),
            link_target: None,
            parts: Vec::new(),
        })
    }

    /// Returns the file and the line in which the author wrote a line of the content, or `None` if
    /// fleetctl has added that line.
    pub fn origin(&self, line: usize) -> Option<(&Path, usize)> {
        if self.parts.is_empty() {
            return Some((&self.path, line));
        }
        let part = self.parts.iter().find(|part| part.lines.contains(&line))?;
        Some((&part.path, line - part.lines.start + 1))
    }

    /// Parses a unit file or a drop-in.
    ///
    /// # Errors
    /// A syntax error.
    pub fn parse(&self) -> Result<UnitFile, DirectoryError> {
        UnitFile::parse(&self.content).map_err(|source| DirectoryError::Parse {
            path: self.path.clone(),
            source,
        })
    }
}

/// Whether the file of a credential is used only if a unit names it: it is hidden, or in a
/// sub-directory. It may be a sample, or belong to another tool.
pub fn is_optional_credential(path: &Path) -> bool {
    let is_hidden = |name: &std::ffi::OsStr| name.as_encoded_bytes().starts_with(b".");
    path.file_name().is_some_and(is_hidden) || path.parent() != Some(Path::new(CREDENTIALS))
}

/// What a file is, by its path below the directory.
///
/// In the top-level `credentials/`, a sub-directory or an invalid name is an error. Deeper down, as
/// in `app/credentials/`, a file is a credential only if its name is valid and is not that of a
/// unit.
fn kind(path: &Path) -> Result<FileKind, DirectoryError> {
    let name = |component: Component<'_>| component.as_os_str().to_string_lossy().into_owned();
    let mut components: Vec<String> = path.components().map(name).collect();
    let file_name = components.pop().unwrap_or_default();
    if components.first().is_some_and(|first| first == CREDENTIALS) {
        return if file_name.ends_with(['~', '#']) {
            // an editor's copy
            Ok(FileKind::Other)
        } else if components.len() == 1 && is_credential_name(&file_name) {
            Ok(FileKind::Credential(file_name))
        } else {
            Err(DirectoryError::Credential(path.to_owned()))
        };
    }
    let parent = components.pop().unwrap_or_default();
    if dependent_unit(&parent).is_some() {
        return Ok(FileKind::Other);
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
        let is_credential = parent == CREDENTIALS && is_credential_name(&file_name);
        return Ok(if is_credential {
            FileKind::Credential(file_name)
        } else {
            FileKind::Other
        });
    }
    match UnitName::parse(&file_name) {
        Ok(name) => Ok(FileKind::Unit(name)),
        Err(source) => Err(DirectoryError::Name {
            path: path.to_owned(),
            source,
        }),
    }
}

/// Whether a name is a type of unit, such as `service`, or ends in one.
fn has_unit_type(name: &str) -> bool {
    let suffix = name.rsplit('.').next().unwrap_or_default();
    UnitType::from_suffix(suffix).is_some()
}

/// Returns the unit that a directory of links belongs to, and the option that they stand for.
pub(crate) fn dependent_unit(directory: &str) -> Option<(UnitName, &'static str)> {
    DEPENDENCIES.iter().find_map(|(ending, option)| {
        let unit = UnitName::parse(directory.strip_suffix(ending)?).ok()?;
        Some((unit, *option))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::error_chain;

    fn describe(path: &str) -> String {
        match kind(Path::new(path)) {
            Ok(FileKind::Unit(name)) => format!("unit {name}"),
            Ok(FileKind::DropIn { target, file_name }) => format!("{file_name} for {target}"),
            Ok(FileKind::Credential(name)) => format!("credential {name}"),
            Ok(FileKind::Other) => "other".to_owned(),
            Err(error) => error_chain(&error),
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
            ("multi-user.target.wants/web.service", "other"),
            ("credentials/nginx.conf~", "other"),
            ("credentials/#nginx.conf#", "other"),
        ] {
            assert_eq!(describe(path), expected);
        }
        assert_eq!(describe("credentials/nginx.conf"), "credential nginx.conf");
        assert!(describe("credentials/a/b").contains("not the name of a credential"));
        assert_eq!(describe("app/credentials/password"), "credential password");
    }
}
