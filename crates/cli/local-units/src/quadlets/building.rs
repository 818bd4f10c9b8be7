//! Builds the images of containers with `Project=`, on this computer.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, Result, bail, ensure};
use api_types::warning::WarningKind;
use ignore::gitignore::GitignoreBuilder;
use os::command;
use os::program::{Guard, Run};
use terminal::{format, output, warnings};

use crate::files::{OTHERS_MAY_READ, OwnFile};
use crate::local_file::{self, MAX_SOURCE_BYTES};

/// The names of a recipe, in the order in which podman looks for them.
const RECIPES: [&str; 2] = ["Containerfile", "Dockerfile"];

/// One run of `podman build` or `docker build`.
pub(super) struct Build<'a> {
    pub(super) engine: &'a str,
    pub(super) image: &'a str,
    pub(super) project: &'a Path,
    /// The processor of the machines, such as `arm64`, if this computer has another.
    pub(super) processor: Option<&'a str>,
}

impl Build<'_> {
    /// Builds the image, unless it could get the files in `credentials`, or one of Flotilla's own keys
    /// and backups. The engine's cache makes this quick if nothing has changed, and gives the same image.
    pub(super) async fn run(&self, credentials: &Path) -> Result<()> {
        let recipe = RECIPES
            .into_iter()
            .find(|name| self.project.join(name).is_file());
        let recipe = recipe.with_context(|| {
            format!(
                "{} has no Dockerfile; correct or remove Project=",
                self.project.display()
            )
        })?;
        for secret in [credentials, &self.project.join(".env")] {
            self.ensure_ignored(recipe, secret)?;
        }
        self.check_context(recipe)?;
        output::eprint(&format!("Building {}", self.image));
        let mut build = command!(
            self.engine,
            "build",
            format!("--tag={}", self.image),
            "--file",
            recipe
        );
        build.args(
            self.processor
                .map(|name| format!("--platform=linux/{name}")),
        );
        // podman's own format ignores SHELL, and Docker's attestations make each image a new one
        build
            .env("BUILDAH_FORMAT", "docker")
            .env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
        build
            .arg(".")
            .current_dir(self.project)
            .stdout(io::stderr());
        let mut child = build.start_interactive()?;
        let _child_ends_with_this_process = Guard::of(&child)?;
        let status = child.wait().await?;
        ensure!(
            status.success(),
            "{} build has failed ({status})",
            self.engine
        );
        Ok(())
    }

    /// Fails if `secret` is inside the project, and the engine's ignore file does not exclude it.
    /// `COPY . .` would put it into the image, which every user of the cluster can read.
    fn ensure_ignored(&self, recipe: &str, secret: &Path) -> Result<()> {
        let project = self.project.canonicalize()?;
        let Ok(found) = secret.canonicalize() else {
            return Ok(());
        };
        let Ok(inner) = found.strip_prefix(&project) else {
            return Ok(());
        };
        let name = self.ignore_file(&project, recipe);
        let text =
            local_file::read_found(&project.join(&name), MAX_SOURCE_BYTES).unwrap_or_default();
        let is_ignored = engine_ignores(&unitfile::decode_lossy(&text), inner)?;
        let inner = inner.display();
        ensure!(
            is_ignored,
            "the image could get the secrets in {inner}; add the line {inner} to {name}"
        );
        Ok(())
    }

    /// Fails if the engine gets one of Flotilla's own keys or backups, and warns of private files.
    fn check_context(&self, recipe: &str) -> Result<()> {
        let name = self.ignore_file(self.project, recipe);
        let rules = local_file::read_found(&self.project.join(&name), MAX_SOURCE_BYTES);
        let rules = unitfile::decode_lossy(&rules.unwrap_or_default()).to_string();
        let mut private = Vec::new();
        for path in context_files(self.project, &rules)? {
            let source = self.project.join(&path);
            // the engine reports a file that it needs and cannot read
            let own = OwnFile::of(&source).unwrap_or_default();
            let is_private = source
                .metadata()
                .is_ok_and(|found| found.mode() & OTHERS_MAY_READ == 0);
            if (own.is_none() && !is_private) || engine_ignores(&rules, &path)? {
                continue;
            }
            let path = path.display().to_string();
            if let Some(own) = own {
                bail!(
                    "the image could get {path}, which is {own}; move it out of the project, or \
                     add the line {path} to {name}"
                );
            }
            private.push(path);
        }
        private.sort_unstable();
        if !private.is_empty() {
            warnings::warn(&WarningKind::FilesSecret.says(format!(
                "every user of the cluster can read {}, which could get private files: {}; list \
                 them in {name}, or move them to credentials/",
                self.image,
                format::names(&private)
            )));
        }
        Ok(())
    }

    /// The name of the only ignore file that the engine reads. The file need not exist.
    fn ignore_file(&self, project: &Path, recipe: &str) -> String {
        // in the order of buildah's `ContainerIgnoreFile`
        let names = [
            format!("{recipe}.dockerignore"),
            format!("{recipe}.containerignore"),
            ".containerignore".to_owned(),
        ];
        names
            .into_iter()
            .filter(|name| self.engine == "podman" || name.ends_with(".dockerignore"))
            .find(|name| project.join(name).exists())
            .unwrap_or_else(|| ".dockerignore".to_owned())
    }
}

/// Lists the regular files below `project`, by their relative paths. To save time, it skips the
/// directories at the top that the `rules` exclude as a whole.
fn context_files(project: &Path, rules: &str) -> Result<Vec<PathBuf>> {
    let has_exceptions = rules.lines().any(|line| line.trim_start().starts_with('!'));
    let (mut files, mut open) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = open.pop() {
        let may_skip = directory.as_os_str().is_empty() && !has_exceptions;
        let entries = fs::read_dir(project.join(&directory)).into_iter();
        for entry in entries.flatten().flatten() {
            let (path, kind) = (directory.join(entry.file_name()), entry.file_type()?);
            if kind.is_file() {
                files.push(path);
            } else if kind.is_dir() && !(may_skip && engine_ignores(rules, &path)?) {
                open.push(path);
            }
        }
    }
    Ok(files)
}

/// Whether the `rules` of an ignore file exclude `path`.
///
/// Unlike git, the engines anchor each pattern at the top: `credentials` does not exclude
/// `units/credentials`. The last pattern that matches the path or a parent decides: a later
/// `!units` includes `units/credentials` again.
fn engine_ignores(rules: &str, path: &Path) -> Result<bool> {
    let mut is_ignored = false;
    for line in rules.lines() {
        // Skip patterns that would match here, but not in the engine: the engines expand no braces,
        // and podman keeps a slash that follows a space.
        let has_braces = line.contains('{');
        let excludes_with_kept_slash = line.contains(" /") && !line.contains('!');
        if has_braces || excludes_with_kept_slash || line.contains("[!") {
            continue;
        }
        let line = line.trim();
        let mut parts = Vec::new();
        for part in line.trim_start_matches('!').split('/') {
            match part {
                "" | "." => {}
                ".." => _ = parts.pop(),
                name => parts.push(name),
            }
        }
        let pattern = parts.join("/");
        let mut rule = GitignoreBuilder::new(".");
        if rule.add_line(None, &format!("/{pattern}")).is_ok()
            && !pattern.is_empty()
            && rule
                .build()?
                .matched_path_or_any_parents(path, false)
                .is_ignore()
        {
            is_ignored = !line.starts_with('!');
        }
    }
    Ok(is_ignored)
}
