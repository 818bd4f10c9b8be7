//! What can be wrong with a directory of unit files.

use std::path::{Path, PathBuf};

use unitfile::{NameError, ParseError, ParseErrorKind, UnitName};

/// A problem with one file. Paths are relative to the directory.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// The unit cannot be in the namespace.
    #[error("{}", path.display())]
    Namespace {
        /// Its file.
        path: PathBuf,
        /// The reason.
        source: crate::NamespaceError,
    },
    /// The file has the suffix of a unit, but no valid name.
    #[error("{}", path.display())]
    Name {
        /// The file.
        path: PathBuf,
        /// What is wrong with its name.
        source: NameError,
    },
    /// A syntax error.
    #[error("{}", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// The line and what is wrong with it.
        source: ParseError,
    },
    /// The unit file and its drop-ins have no common meaning.
    #[error("{}: cannot add the drop-ins", path.display())]
    Merge {
        /// The unit file.
        path: PathBuf,
        /// What is wrong with the result.
        source: ParseErrorKind,
    },
    /// A unit file without options.
    #[error("{}: the unit file has no options", .0.display())]
    Empty(PathBuf),
    /// Two files for the same unit, or two drop-ins of the same name for the same unit.
    #[error("{}: {} has the same name; keep one of them", second.display(), first.display())]
    Duplicate {
        /// The first file.
        first: PathBuf,
        /// The second file.
        second: PathBuf,
    },
    /// A drop-in that applies to no unit.
    #[error("{}: the directory has no unit that this drop-in applies to", .0.display())]
    StrayDropIn(PathBuf),
    /// A link that gives a unit a second name.
    #[error(
        "{}: a link to {target} would run it twice; use a template for several instances",
        path.display()
    )]
    Alias {
        /// The link.
        path: PathBuf,
        /// The unit that it links to.
        target: UnitName,
    },
    /// A file in the directory `credentials` that cannot be a credential.
    #[error(
        "{}: not the name of a credential; use letters, digits, \".\", \"_\" and \"-\", and no \
         sub-directories",
        .0.display()
    )]
    Credential(PathBuf),
}

impl DirectoryError {
    /// The file with the problem.
    pub fn path(&self) -> &Path {
        match self {
            DirectoryError::Name { path, .. }
            | DirectoryError::Parse { path, .. }
            | DirectoryError::Merge { path, .. }
            | DirectoryError::Namespace { path, .. }
            | DirectoryError::Empty(path)
            | DirectoryError::Duplicate { second: path, .. }
            | DirectoryError::StrayDropIn(path)
            | DirectoryError::Alias { path, .. }
            | DirectoryError::Credential(path) => path,
        }
    }
}

/// An error and its causes in one line.
pub(crate) fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let texts: Vec<String> = causes.map(ToString::to_string).collect();
    texts.join(": ")
}
