//! Builds the images of containers with `Project=`, on this computer.

use std::io;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ignore::gitignore::GitignoreBuilder;
use os::command;
use os::program::{Guard, Run};
use terminal::output;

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
    /// Builds the image, unless it could get the files in `credentials`. The engine's cache makes this
    /// quick if nothing has changed, and gives the same image.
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
        if has_braces || excludes_with_kept_slash {
            continue;
        }
        let line = line.trim();
        let pattern = line
            .trim_start_matches('!')
            .trim_start_matches("./")
            .trim_matches('/');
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
