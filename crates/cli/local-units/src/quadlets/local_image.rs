//! Reads an image from this computer's podman or Docker.
//!
//! The image is shipped like the files of a unit. Its manifest lists the configuration as `0000`,
//! and the layers from `0001` on.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use model::content::{Content, Digest};
use model::files::{Entry, Manifest};
use os::command;
use os::program::{NO_LIMIT, Run};
use quadlet::IMAGE_DIRECTORY;
use serde::Deserialize;

use crate::files::LocalTree;

/// An image on this computer.
pub(super) struct LocalImage<'a> {
    engine: &'a str,
    /// With podman, this is the digest of the configuration.
    pub(super) id: Digest,
    pub(super) platform: String,
    /// The digests of the uncompressed layers.
    layers: Vec<Digest>,
}

/// An entry of `manifest.json` in the archive of an image.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: PathBuf,
    layers: Vec<PathBuf>,
}

impl<'a> LocalImage<'a> {
    pub(super) async fn find(engine: &'a str, name: &str) -> Result<Self> {
        let format =
            "--format={{.Id}} {{.Os}}/{{.Architecture}}{{range .RootFS.Layers}} {{.}}{{end}}";
        let printed = command!(engine, "image", "inspect", format, "--", name)
            .run(Duration::from_secs(60))
            .await?;
        let mut words = printed
            .split_whitespace()
            .map(|word| word.trim_start_matches("sha256:"));
        Ok(LocalImage {
            engine,
            id: words.next().context("it has no ID")?.parse()?,
            platform: words.next().context("it has no platform")?.to_owned(),
            layers: words.map(str::parse).collect::<Result<_, _>>()?,
        })
    }

    /// Whether [`Self::save_changes`] can skip layers. Docker always writes all of them, and so
    /// does a podman in a virtual machine.
    pub(super) fn can_omit_layers(&self) -> bool {
        self.engine == "podman" && cfg!(target_os = "linux")
    }

    /// Returns the same manifest as [`save`](Self::save), but does not write the contents of `earlier`.
    ///
    /// Each content of `earlier` gets a sparse placeholder file. podman skips a layer if an OCI
    /// layout has a file with its name, and reads only the size of that file. Placeholders are
    /// never uploaded.
    pub(super) async fn save_changes(
        &self,
        earlier: &Manifest,
        directory: &Path,
    ) -> Result<LocalTree> {
        let blobs = directory.join("layout/blobs/sha256");
        let path_of = |digest: Digest| blobs.join(digest.to_string());
        fs::create_dir_all(&blobs)?;
        for content in earlier.contents() {
            File::create(path_of(content.digest))?.set_len(content.size)?;
        }
        let id = format!("sha256:{}", self.id);
        command!(
            self.engine,
            "save",
            "--quiet",
            "--format=oci-dir",
            "--uncompressed",
            "--output=layout",
            &id
        )
        .current_dir(directory)
        .run(NO_LIMIT)
        .await?;
        if !path_of(self.id).exists() {
            // `podman save` has converted the configuration from Docker's format, which drops
            // HEALTHCHECK; `push` writes the original
            command!(
                self.engine,
                "push",
                "--quiet",
                "--format=v2s2",
                &id,
                "oci:layout"
            )
            .current_dir(directory)
            .run(NO_LIMIT)
            .await?;
        }
        let mut entries = BTreeMap::from([(IMAGE_DIRECTORY.to_owned(), Entry::Directory)]);
        let mut sources = HashMap::new();
        for (index, &digest) in [self.id].iter().chain(&self.layers).enumerate() {
            let size = fs::metadata(path_of(digest))?.len();
            let (content, executable) = (Content { digest, size }, false);
            entries.insert(
                path_in_manifest(index),
                Entry::File {
                    content,
                    executable,
                },
            );
            if earlier.contents().all(|known| known.digest != digest) {
                sources.insert(digest, path_of(digest));
            }
        }
        Ok(LocalTree::new(Manifest::new(entries)?, sources))
    }

    /// Writes the configuration and all layers. Both programs write this kind of archive.
    pub(super) async fn save(&self, directory: &Path) -> Result<LocalTree> {
        let [unpacked, image] = ["unpacked", IMAGE_DIRECTORY].map(|it| directory.join(it));
        let ((mut archive, output), target) = (io::pipe()?, unpacked.clone());
        os::file::widen_pipe(&archive, 1 << 20);
        let unpacking = os::task::spawn_blocking(move || {
            tar::Archive::new(&mut archive).unpack(target)?;
            io::copy(&mut archive, &mut io::sink())
        });
        // Docker with containerd's store needs the prefix
        let written = command!(self.engine, "save", format!("sha256:{}", self.id))
            .stdout(output)
            .run(NO_LIMIT)
            .await;
        // either failure causes the other
        match (written, unpacking.await?) {
            (Err(first), Err(second)) => return Err(second).context(first),
            (written, read) => written.and(read)?,
        };
        let [saved]: [Saved; 1] =
            serde_json::from_slice(&fs::read(unpacked.join("manifest.json"))?)?;
        fs::create_dir(&image)?;
        for (index, file) in [saved.config].iter().chain(&saved.layers).enumerate() {
            // a repeated layer is a symbolic link
            fs::hard_link(
                unpacked.join(file).canonicalize()?,
                directory.join(path_in_manifest(index)),
            )?;
        }
        LocalTree::of_image(directory)
    }
}

fn path_in_manifest(index: usize) -> String {
    format!("{IMAGE_DIRECTORY}/{index:04}")
}
