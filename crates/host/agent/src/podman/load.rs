//! Gives podman an image from the cluster's files, through a directory as in containers-transports(5).

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use model::content::Content;
use os::program::NO_LIMIT;
use quadlet::SentImage;
use serde_json::json;

use super::Podman;
use super::transient::{self, podman};
use crate::ContentSource;
use crate::blocking::run_blocking;

const DIRECTORY: &str = "fleet-loading";

impl Podman {
    /// Fetches and loads an image.
    ///
    /// # Errors
    /// No machine has its files, the disk is full, or podman fails.
    pub(crate) async fn load(
        &self,
        image: SentImage,
        source: Arc<dyn ContentSource>,
    ) -> io::Result<()> {
        let (manifest, present) = tokio::join!(source.fetch(image.files), present_layers());
        let (manifest, present) = (
            manifest.map_err(io::Error::other)?,
            present.unwrap_or_default(),
        );
        os::file::create_directory(&self.downloads(), 0o700)?;
        let directory = tempfile::tempdir_in(self.downloads())?;
        let path = directory.path().join(DIRECTORY);
        run_blocking(move || {
            write(
                &path,
                &Vec::from_iter(manifest.contents()),
                &present,
                &*source,
            )
        })
        .await
        .map_err(io::Error::other)??;

        let reference = image.reference();
        self.remember(&reference)?;
        let options = ["--working-directory", "--setenv=TMPDIR"]
            .map(|option| format!("{option}={}", directory.path().display()));
        let pull = ["pull", "--quiet", &format!("dir:{DIRECTORY}")];
        let task = transient::task("Load an image", &options, &pull)?;
        let loaded = transient::run(task, NO_LIMIT).await?;
        podman(&["tag", loaded.output.trim(), &reference])
            .await
            .map(drop)
    }
}

/// Returns a text with the digests of all layers that podman has. These need not be copied, because
/// podman does not read them again.
async fn present_layers() -> io::Result<String> {
    let images = podman(&["images", "--quiet"]).await?;
    let line = ["image", "inspect", "--format={{.RootFS.Layers}}"]
        .into_iter()
        .chain(images.lines());
    if images.is_empty() {
        Ok(String::new())
    } else {
        podman(&Vec::from_iter(line)).await
    }
}

/// Writes an image as a directory that podman can pull from. `contents` are the configuration and
/// then the layers. Those whose digests occur in `present` are listed, but not copied.
fn write(
    directory: &Path,
    contents: &[Content],
    present: &str,
    source: &dyn ContentSource,
) -> io::Result<()> {
    fs::create_dir(directory)?;
    for content in contents
        .iter()
        .filter(|content| !present.contains(&content.digest.to_string()))
    {
        source.copy_to(
            *content,
            &mut File::create(directory.join(content.digest.to_string()))?,
        )?;
    }
    let (configuration, layers) = contents.split_first().ok_or(io::ErrorKind::InvalidData)?;
    // Docker's format keeps HEALTHCHECK. podman sees for itself whether a layer is compressed.
    let describe = |kind: &str, content: &Content| json!({"mediaType": format!("application/vnd.docker.{kind}"), "size": content.size, "digest": format!("sha256:{}", content.digest)});
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
        "config": describe("container.image.v1+json", configuration),
        "layers": Vec::from_iter(layers.iter().map(|layer| describe("image.rootfs.diff.tar.gzip", layer))),
    });
    fs::write(directory.join("manifest.json"), manifest.to_string())
}
