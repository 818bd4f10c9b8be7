//! The files of a project that a build gets. `COPY . .` puts them into the image, which every user of
//! the cluster can read.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use api_types::warning::WarningKind;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use terminal::{format, warnings};

use crate::files::{OTHERS_MAY_READ, OwnFile, git_ignored};
use crate::local_file::{self, MAX_SOURCE_BYTES};

/// A project with the rules of its ignore file.
pub(crate) struct Context {
    pub(super) project: PathBuf,
    /// The Dockerfile, relative to the project.
    pub(super) dockerfile: String,
    /// The name of the only ignore file that the engine reads. The file need not exist.
    ignore_file: String,
    /// Its text.
    pub(super) text: String,
    /// Its patterns, each with whether it is an exception.
    rules: Vec<(Gitignore, bool)>,
}

impl Context {
    pub(super) fn new(project: &Path, dockerfile: &str, engine: &str) -> Result<Context> {
        // in the order of buildah's `ContainerIgnoreFile`
        let names = [
            format!("{dockerfile}.dockerignore"),
            format!("{dockerfile}.containerignore"),
            ".containerignore".to_owned(),
        ];
        let ignore_file = names
            .into_iter()
            .filter(|name| engine == "podman" || name.ends_with(".dockerignore"))
            .find(|name| project.join(name).exists())
            .unwrap_or_else(|| ".dockerignore".to_owned());
        let bytes = local_file::read_found(&project.join(&ignore_file), MAX_SOURCE_BYTES);
        let text = unitfile::decode_lossy(&bytes.unwrap_or_default()).to_string();
        Ok(Context {
            project: project.canonicalize()?,
            dockerfile: dockerfile.to_owned(),
            ignore_file,
            rules: text.lines().filter_map(rule).collect(),
            text,
        })
    }

    /// Fails if `secret` is inside the project, and the ignore file does not exclude it.
    pub(super) fn ensure_ignored(&self, secret: &Path) -> Result<()> {
        let found = secret.canonicalize().unwrap_or_default();
        let Ok(inner) = found.strip_prefix(&self.project) else {
            return Ok(());
        };
        let (is_ignored, inner) = (self.ignores(inner), inner.display());
        ensure!(
            is_ignored,
            "the image could get the secrets in {inner}; add the line {inner} to {}",
            self.ignore_file
        );
        Ok(())
    }

    /// Lists the files, links and directories by their relative paths. Fails if one is among Flotilla's
    /// own keys and backups, and warns of private files and of those that git ignores.
    pub(crate) fn checked_paths(&self, image: &str) -> Result<Vec<PathBuf>> {
        let (paths, name) = (self.paths()?, &self.ignore_file);
        let (mut files, mut private) = (Vec::new(), Vec::new());
        for path in &paths {
            let source = self.project.join(path);
            let Some(found) = source.symlink_metadata().ok().filter(fs::Metadata::is_file) else {
                continue;
            };
            let path = path.display().to_string();
            // the engine reports a file that it needs and cannot read
            if let Some(own) = OwnFile::of(&source).unwrap_or_default() {
                bail!(
                    "the image could get {path}, which is {own}; move it out of the project, or \
                     add the line {path} to {name}"
                );
            }
            private.extend((found.mode() & OTHERS_MAY_READ == 0).then(|| path.clone()));
            files.push(path);
        }
        if !private.is_empty() {
            warnings::warn(&WarningKind::FilesSecret.says(format!(
                "every user of the cluster can read {image}, which could get private files: {}; list \
                 them in {name}, or move them to credentials/",
                format::names(&private)
            )));
        }
        let is_unasked = |path: &&str| self.deciding_rule(Path::new(path)).is_none();
        git_ignored::warn(
            &self.project,
            files.iter().map(String::as_str).filter(is_unasked),
            name,
        );
        Ok(paths)
    }

    fn paths(&self) -> Result<Vec<PathBuf>> {
        let has_exceptions = self.rules.iter().any(|(_, is_exception)| *is_exception);
        let (mut paths, mut open) = (Vec::new(), vec![PathBuf::new()]);
        while let Some(directory) = open.pop() {
            for entry in os::file::entries(self.project.join(&directory)) {
                let (path, kind) = (directory.join(entry.file_name()), entry.file_type()?);
                let is_ignored = self.ignores(&path);
                if kind.is_dir() && (has_exceptions || !is_ignored) {
                    open.push(path.clone());
                }
                if !is_ignored && (kind.is_dir() || kind.is_file() || kind.is_symlink()) {
                    paths.push(path);
                }
            }
        }
        paths.sort_unstable();
        Ok(paths)
    }

    fn ignores(&self, path: &Path) -> bool {
        self.deciding_rule(path)
            .is_some_and(|(_, is_exception)| !is_exception)
    }

    /// The last pattern that matches the path or a parent: a later `!units` includes
    /// `units/credentials` again.
    fn deciding_rule(&self, path: &Path) -> Option<&(Gitignore, bool)> {
        let matches = |(pattern, _): &&(Gitignore, bool)| {
            pattern.matched_path_or_any_parents(path, false).is_ignore()
        };
        self.rules.iter().rfind(matches)
    }
}

/// Compiles a line of an ignore file. Unlike git, the engines anchor each pattern at the top:
/// `credentials` does not exclude `units/credentials`.
fn rule(line: &str) -> Option<(Gitignore, bool)> {
    // Skip patterns that would match here, but not in the engine: the engines expand no braces and
    // negate no class with `!`, and podman keeps a slash that follows a space.
    let excludes_with_kept_slash = line.contains(" /") && !line.contains('!');
    if line.starts_with('#')
        || line.contains('{')
        || line.contains("[!")
        || excludes_with_kept_slash
    {
        return None;
    }
    let (line, mut parts) = (line.trim(), Vec::new());
    for part in line.trim_start_matches('!').split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            name => parts.push(name),
        }
    }
    let mut builder = GitignoreBuilder::new(".");
    builder
        .add_line(None, &format!("/{}", parts.join("/")))
        .ok()
        .filter(|_| !parts.is_empty())?;
    Some((builder.build().ok()?, line.starts_with('!')))
}
