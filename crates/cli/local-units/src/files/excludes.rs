//! `.fleetignore`: the files that do not travel, in the syntax of gitignore(5).

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use ignore::gitignore::Gitignore;

use crate::local_file::{self, MAX_SOURCE_BYTES};

pub(super) const FILE_NAME: &str = ".fleetignore";

/// The rules of a directory and of those below it. Each file is read once.
pub(crate) struct Excludes {
    top: PathBuf,
    by_directory: HashMap<PathBuf, Gitignore>,
}

impl Excludes {
    pub(crate) fn below(top: &Path) -> Excludes {
        Excludes {
            top: top.to_owned(),
            by_directory: HashMap::new(),
        }
    }

    /// Whether a path that begins with the top directory is excluded.
    ///
    /// # Errors
    /// A file with rules is invalid, or cannot be read: what it excludes must not travel by mistake.
    pub(crate) fn excludes(&mut self, path: &Path, is_directory: bool) -> anyhow::Result<bool> {
        Ok(self.verdict(path, is_directory)? == Some(true))
    }

    /// Whether a rule with `!` names a file or one of its directories.
    pub(super) fn is_asked_for(&mut self, file: &Path) -> bool {
        let mut paths = file.ancestors().enumerate();
        paths.any(|(index, path)| {
            self.verdict(path, index > 0)
                .is_ok_and(|it| it == Some(false))
        })
    }

    /// What the nearest file with a matching rule says.
    fn verdict(&mut self, path: &Path, is_directory: bool) -> anyhow::Result<Option<bool>> {
        for directory in path
            .ancestors()
            .skip(1)
            .take_while(|parent| parent.starts_with(&self.top))
        {
            if !self.by_directory.contains_key(directory) {
                self.by_directory
                    .insert(directory.to_owned(), read(directory)?);
            }
            let inner = path.strip_prefix(directory).unwrap_or(path);
            let found = self.by_directory[directory].matched(inner, is_directory);
            if !found.is_none() {
                return Ok(Some(found.is_ignore()));
            }
        }
        Ok(None)
    }
}

fn read(directory: &Path) -> anyhow::Result<Gitignore> {
    let path = directory.join(FILE_NAME);
    if path.symlink_metadata().is_err() {
        return Ok(Gitignore::empty());
    }
    let invalid = || format!("cannot use {}", path.display());
    let bytes = local_file::read_found(&path, MAX_SOURCE_BYTES).with_context(invalid)?;
    let mut builder = ignore::gitignore::GitignoreBuilder::new(".");
    for line in unitfile::decode_lossy(&bytes).lines() {
        builder.add_line(None, line).with_context(invalid)?;
    }
    builder.build().with_context(invalid)
}
