//! Pulls images.
//!
//! Without a terminal, podman prints no sizes. It keeps the layers in a temporary directory while they
//! arrive, so the progress is the size of that directory.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use os::program::NO_LIMIT;
use quadlet::{Image, REGISTRY_LOGIN, is_digest_reference};
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};

use super::Podman;
use super::transient::{self, podman, podman_with};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// A pull is abandoned if nothing arrives for this long, which includes the time to unpack the layers.
const STALL_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// The pull of one image.
pub(crate) struct Pull<'a> {
    podman: &'a Podman,
    image: &'a Image,
    credentials: BTreeMap<String, NamedTempFile>,
    /// Gets a line such as `pulling IMAGE: 120 MiB` whenever it changes.
    progress: &'a (dyn Fn(String) + Send + Sync),
}

/// What podman says about a complete pull.
struct Pulled {
    id: String,
    /// The whole name, which podman may have found for a short one.
    name: String,
}

impl Podman {
    /// Prepares a pull. `credentials` has the login and the environment files, as far as they exist.
    ///
    /// # Errors
    /// The credentials cannot be written.
    pub(crate) fn pull<'a>(
        &'a self,
        image: &'a Image,
        credentials: BTreeMap<String, Vec<u8>>,
        progress: &'a (dyn Fn(String) + Send + Sync),
    ) -> io::Result<Pull<'a>> {
        let files = credentials.into_iter().map(|(name, content)| {
            let mut file = NamedTempFile::with_prefix_in("pull-", &self.runtime_directory)?;
            file.write_all(&content).map(|()| (name, file))
        });
        Ok(Pull {
            podman: self,
            image,
            credentials: files.collect::<io::Result<_>>()?,
            progress,
        })
    }

    /// Removes the layers of pulls that an earlier fleetd has not completed.
    pub(crate) fn remove_downloads(&self) {
        let _ = fs::remove_dir_all(self.downloads());
    }

    pub(super) fn downloads(&self) -> PathBuf {
        self.state_directory.join("downloads")
    }
}

impl Pull<'_> {
    /// Pulls the image. Dropping the future ends the pull.
    ///
    /// # Errors
    /// podman's message.
    pub(crate) async fn fetch(&self) -> io::Result<()> {
        self.run(&self.image.reference).await.map(drop)
    }

    /// Pulls the image that the tag stands for now, and returns it as `REPOSITORY@DIGEST`. An image
    /// may have several digests: `references` ranks them, and prefers `known` among those that are
    /// equally current.
    ///
    /// # Errors
    /// podman's message.
    pub(crate) async fn resolve(&self, known: Option<&str>) -> io::Result<String> {
        let had_tag = self.podman.has_image(&self.image.reference).await;
        let Pulled { id, name } = self.run(&self.image.reference).await?;
        let mut error = io::Error::other("podman does not know the digest of the image");
        for reference in self.references(&id, &name, known).await? {
            // pull again by digest, so that the image keeps a name when the tag moves to another
            // image
            match self.run(&reference).await {
                Ok(pulled) if pulled.id == id => {
                    if !had_tag && let Err(error) = podman(&["untag", &id, &name]).await {
                        tracing::debug!(%error, name, "cannot remove the tag of an image");
                    }
                    return Ok(reference);
                }
                Ok(_) => {}
                Err(cause) => error = cause,
            }
        }
        Err(error)
    }

    /// Returns the names `REPOSITORY@DIGEST` under which podman knows an image, the best first.
    ///
    /// A digest stands for one image, or for a manifest list, which also serves other
    /// architectures. podman does not say which, so the registry is asked. The list that the tag
    /// stands for now ranks first, then `known`, then any other list.
    async fn references(
        &self,
        id: &str,
        name: &str,
        known: Option<&str>,
    ) -> io::Result<Vec<String>> {
        let repository = repository(name);
        let format = "--format={{.Digest}}{{range .RepoDigests}} {{.}}{{end}}";
        let digests = podman(&["image", "inspect", format, id]).await?;
        let mut references = Vec::new();
        for digest in digests
            .split_whitespace()
            .filter_map(|reference| reference.rsplit('@').next())
        {
            let reference = format!("{repository}@{digest}");
            if is_digest_reference(&reference) && !references.contains(&reference) {
                references.push(reference);
            }
        }
        if references.len() < 2 {
            return Ok(references);
        }
        let current = self.manifest_list(name).await;
        let mut ranked = Vec::new();
        for reference in references {
            let list = self.manifest_list(&reference).await;
            let is_current = current.is_some() && list == current;
            let is_known = Some(reference.as_str()) == known;
            // `false` sorts first
            ranked.push(([!is_current, !is_known, list.is_none()], reference));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        Ok(ranked.into_iter().map(|(_, reference)| reference).collect())
    }

    /// The list of images that the registry has under a name; none for a single image.
    async fn manifest_list(&self, reference: &str) -> Option<String> {
        let mut options = self.options();
        options.retain(|option| {
            option.starts_with("--authfile") || option.starts_with("--tls-verify")
        });
        let mut arguments = vec!["manifest", "inspect"];
        arguments.extend(options.iter().map(String::as_str).chain([reference]));
        let manifest = podman_with(&self.environment(), &arguments).await.ok();
        manifest.filter(|manifest| manifest.contains("\"platform\""))
    }

    fn options(&self) -> Vec<String> {
        let login = self.credentials.get(REGISTRY_LOGIN);
        let login = login.map(|file| format!("--authfile={}", file.path().display()));
        login
            .into_iter()
            .chain(self.image.options.iter().cloned())
            .collect()
    }

    /// The options of systemd-run for the unit's environment. A file may be missing until the unit starts.
    fn environment(&self) -> Vec<String> {
        let paths =
            self.image
                .environment_files
                .iter()
                .filter_map(|path| match path.strip_prefix("%d/") {
                    Some(name) => Some(self.credentials.get(name)?.path().display().to_string()),
                    None => path.starts_with('/').then(|| path.clone()),
                });
        let files = paths.map(|path| format!("--property=EnvironmentFile=-{path}"));
        let variables = self
            .image
            .environment
            .iter()
            .map(|variable| format!("--setenv={variable}"));
        variables.chain(files).collect()
    }

    async fn run(&self, reference: &str) -> io::Result<Pulled> {
        if is_digest_reference(reference) {
            self.podman.remember(reference)?;
        }
        fs::create_dir_all(self.podman.downloads())?;
        let layers = tempfile::tempdir_in(self.podman.downloads())?;
        let mut properties = self.environment();
        properties.push(format!("--setenv=TMPDIR={}", layers.path().display()));
        let options = self.options();
        let mut line = vec!["pull"];
        line.extend(options.iter().map(String::as_str).chain([reference]));
        let task = transient::task(&format!("Pull {reference}"), &properties, &line)?;
        let ended = tokio::select! {
            ended = transient::run(task.named("fleet-pull"), NO_LIMIT) => ended?,
            error = self.watch(layers.path()) => return Err(error),
        };
        let mut names = ended
            .errors
            .lines()
            .filter_map(|line| line.strip_prefix("Trying to pull "));
        Ok(Pulled {
            id: ended.output.trim().to_owned(),
            name: names
                .next_back()
                .unwrap_or(reference)
                .trim_end_matches('.')
                .to_owned(),
        })
    }

    /// Reports the progress of a pull. Returns only if nothing has arrived for [`STALL_TIMEOUT`].
    async fn watch(&self, layers: &Path) -> io::Error {
        let name = self.image.reference.split('@').next().unwrap_or_default();
        (self.progress)(format!("pulling {name}"));
        let (mut received, mut changed_at) = (0, Instant::now());
        while changed_at.elapsed() < STALL_TIMEOUT {
            sleep(PROGRESS_INTERVAL).await;
            let size = size_of(layers);
            if size > received {
                (received, changed_at) = (size, Instant::now());
                (self.progress)(format!("pulling {name}: {} MiB", size >> 20));
            }
        }
        io::Error::other("the registry has stopped sending")
    }
}

/// The name of an image without its tag.
fn repository(name: &str) -> &str {
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    }
}

fn size_of(directory: &Path) -> u64 {
    let entries = os::file::entries(directory);
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(file) if file.is_dir() => size_of(&entry.path()),
        file => file.map_or(0, |file| file.len()),
    });
    sizes.sum()
}
