//! Sends images from this computer's podman or Docker (`ImageFrom=`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result, bail};
use api_types::warning::WarningKind;
use client::Client;
use model::content::Digest;
use os::command;
use os::program::{NO_LIMIT, Run};
use quadlet::{IMAGE_DIRECTORY, Quadlet, SentImage};
use serde::Deserialize;
use terminal::format::short_id;
use terminal::{output, warnings};
use unitfile::{UnitFile, UnitName};

use super::Units;
use crate::check::{can_run, possible_machines};
use crate::files::{LocalTree, upload};

/// What images call the processors that the machines call otherwise.
const PROCESSORS: [(&str, &str); 4] = [
    ("amd64", "x86_64"),
    ("arm64", "aarch64"),
    ("386", "x86"),
    ("ppc64le", "powerpc64"),
];

/// Sends each image of one command once.
pub(super) struct Sender<'a> {
    client: &'a Client,
    present: &'a Units,
    is_dry_run: bool,
    /// The images that the cluster has, by ID.
    known: BTreeMap<Digest, SentImage>,
}

/// An entry of `manifest.json` in the archive of an image.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: PathBuf,
    layers: Vec<PathBuf>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(client: &'a Client, present: &'a Units, is_dry_run: bool) -> Self {
        let sent = present
            .values()
            .filter_map(|it| Quadlet::of(&it.file)?.sent_image());
        Sender {
            client,
            present,
            is_dry_run,
            known: sent.map(|it| (it.id, it)).collect(),
        }
    }

    /// Returns the file of a Quadlet with its image; none without `ImageFrom=`.
    pub(super) async fn pin(
        &mut self,
        unit: &UnitName,
        quadlet: &Quadlet,
    ) -> Result<Option<UnitFile>> {
        let Some((engine, name)) = quadlet.image_source() else {
            return Ok(None);
        };
        let image = match inspect(engine, name).await {
            Ok((id, platform)) => {
                self.check_platform(unit, quadlet, name, &platform).await?;
                self.send(engine, name, id)
                    .await
                    .with_context(|| format!("cannot send the image {name}"))?
            }
            Err(error) => {
                let stored = self.present.get(unit).and_then(|it| Quadlet::of(&it.file));
                let stored = stored
                    .filter(|it| it.image_source().is_some_and(|it| it.1 == name))
                    .and_then(|it| it.sent_image());
                let image = stored.with_context(|| {
                    format!("{unit}: cannot find {name} on this computer: {error}")
                })?;
                warnings::warn(&WarningKind::KeptImage.says(format!(
                    "{unit} keeps its image, as {name} is not on this computer: {error}"
                )));
                image
            }
        };
        Ok(Some(image.pin(&quadlet.file)))
    }

    async fn check_platform(
        &self,
        unit: &UnitName,
        quadlet: &Quadlet,
        name: &str,
        platform: &str,
    ) -> Result<()> {
        let target = platform.trim_start_matches("linux/");
        let target = PROCESSORS
            .iter()
            .find(|it| it.0 == target)
            .map_or(target, |it| it.1);
        let machines = self.client.machine_summaries().await?;
        let mut possible = possible_machines(unit, &quadlet.file, &machines).into_iter();
        let Some(machine) = possible.find(|it| !can_run(&it.architecture, target)) else {
            return Ok(());
        };
        let needed = PROCESSORS
            .iter()
            .find(|it| it.1 == machine.architecture)
            .map_or(&*machine.architecture, |it| it.0);
        bail!(
            "{unit}: {name} is built for {platform}, which machine {} cannot run; build it with \
             --platform=linux/{needed}, or choose the machines with MachineMetadata=",
            short_id(&machine.machine_id)
        )
    }

    async fn send(&mut self, engine: &str, name: &str, id: Digest) -> Result<SentImage> {
        if let Some(image) = self.known.get(&id) {
            return Ok(*image);
        }
        // /tmp may be in memory
        let parent =
            tempfile::tempdir_in(std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into()))?;
        let directory = parent.path().join("saved");
        os::file::create_directory(&directory, 0o700)?;
        save(engine, id, &directory).await?;
        let tree = LocalTree::of_image(&directory)?;
        if !self.is_dry_run {
            output::eprint(&format!("Image {name} is {}", id.short()));
            upload(self.client, vec![&tree]).await?;
        }
        Ok(*self.known.entry(id).or_insert(SentImage {
            id,
            files: tree.digest,
        }))
    }
}

/// Returns the ID and the platform of an image.
async fn inspect(engine: &str, name: &str) -> Result<(Digest, String)> {
    let format = "--format={{.Id}} {{.Os}}/{{.Architecture}}";
    let printed = command!(engine, "image", "inspect", format, "--", name)
        .run(Duration::from_secs(60))
        .await?;
    let (id, platform) = printed.trim().split_once(' ').context("it has no ID")?;
    Ok((
        id.trim_start_matches("sha256:").parse()?,
        platform.to_owned(),
    ))
}

/// Writes the configuration and the layers to the [`IMAGE_DIRECTORY`]. Both programs write this kind of archive.
async fn save(engine: &str, id: Digest, directory: &Path) -> Result<()> {
    let [unpacked, image] = ["unpacked", IMAGE_DIRECTORY].map(|it| directory.join(it));
    let ((mut archive, output), target) = (io::pipe()?, unpacked.clone());
    os::file::widen_pipe(&archive, 1 << 20);
    let unpacking = tokio::task::spawn_blocking(move || {
        tar::Archive::new(&mut archive).unpack(target)?;
        io::copy(&mut archive, &mut io::sink())
    });
    // Docker with containerd's store needs the prefix
    let written = command!(engine, "save", format!("sha256:{id}"))
        .stdout(output)
        .run(NO_LIMIT)
        .await;
    // either failure causes the other
    match (written, unpacking.await?) {
        (Err(first), Err(second)) => return Err(second).context(first),
        (written, read) => written.and(read)?,
    };
    let [saved]: [Saved; 1] = serde_json::from_slice(&fs::read(unpacked.join("manifest.json"))?)?;
    fs::create_dir(&image)?;
    for (index, file) in [saved.config].iter().chain(&saved.layers).enumerate() {
        // a repeated layer is a symbolic link
        fs::hard_link(
            unpacked.join(file).canonicalize()?,
            image.join(format!("{index:04}")),
        )?;
    }
    Ok(())
}
