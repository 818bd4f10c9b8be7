//! The images that fleetd has pulled. Each has a file, whose time is that of the latest pull.
//!
//! fleetd gives an image only the name with its digest, and removes only that name. podman keeps an
//! image that has another name, or that a container uses.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quadlet::{SentImage, is_digest_reference};

use super::Podman;
use super::transient::podman;

impl Podman {
    /// Whether the machine has an image.
    pub(crate) async fn has_image(&self, reference: &str) -> bool {
        podman(&["image", "exists", reference]).await.is_ok()
    }

    /// The paths that an image declares as volumes; none if the machine lacks the image.
    pub(crate) async fn image_volumes(&self, reference: &str) -> Vec<String> {
        let format = "--format={{range $path, $_ := .Config.Volumes}}{{println $path}}{{end}}";
        let printed = podman(&["image", "inspect", format, "--", reference])
            .await
            .unwrap_or_default();
        printed
            .lines()
            .filter(|line| line.starts_with('/'))
            .map(str::to_owned)
            .collect()
    }

    /// The images that fleetd has pulled at least `age` ago.
    pub(crate) fn pulled_images(&self, age: Duration) -> Vec<String> {
        let entries = os::file::entries(self.list());
        let old = entries.filter(|entry| {
            let time = entry.metadata().and_then(|file| file.modified());
            time.is_ok_and(|time| time.elapsed().is_ok_and(|elapsed| elapsed >= age))
        });
        let names = old.map(|entry| entry.file_name().to_string_lossy().replace('+', "/"));
        names
            .filter(|name| is_digest_reference(name) || SentImage::id_in(name).is_some())
            .collect()
    }

    /// Removes an image that fleetd has pulled.
    ///
    /// # Errors
    /// A container uses it, or podman fails.
    pub(crate) async fn remove_image(&self, reference: &str) -> io::Result<()> {
        podman(&["rmi", "--ignore", reference]).await?;
        fs::remove_file(self.entry(reference))
    }

    /// Notes an image before it is pulled.
    pub(super) fn remember(&self, reference: &str) -> io::Result<()> {
        fs::create_dir_all(self.list())?;
        fs::write(self.entry(reference), "\n")
    }

    fn list(&self) -> PathBuf {
        self.state_directory.join("pulled")
    }

    /// The file that lists an image. Slashes become `+`, which no image name contains.
    fn entry(&self, reference: &str) -> PathBuf {
        self.list().join(reference.replace('/', "+"))
    }
}
