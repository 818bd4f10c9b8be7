//! Sends images from this computer's podman or Docker (`ImageFrom=`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use api_types::warning::WarningKind;
use client::{Client, TransferError};
use model::content::Digest;
use quadlet::{Quadlet, SentImage};
use terminal::format::short_id;
use terminal::{output, warnings};
use tokio::time::timeout;
use unitfile::{UnitFile, UnitName};

use super::Units;
use super::building::Build;
use super::local_image::LocalImage;
use crate::check::{can_run, possible_machines};
use crate::files::{LocalTree, read_manifest, upload};

/// How long the cluster may look for the list of an earlier image's layers, which it may have lost.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The processors with two names: first the name in images, then the name that machines report.
const PROCESSORS: [(&str, &str); 4] = [
    ("amd64", "x86_64"),
    ("arm64", "aarch64"),
    ("386", "x86"),
    ("ppc64le", "powerpc64"),
];

/// Sends each image of one command once.
pub(super) struct Sender<'a> {
    client: &'a Client,
    /// The units that the cluster has now.
    present: &'a Units,
    is_dry_run: bool,
    /// The images that the cluster has, by ID.
    known: BTreeMap<Digest, SentImage>,
    /// The project from which each image has been built.
    built: BTreeMap<String, PathBuf>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(client: &'a Client, present: &'a Units, is_dry_run: bool) -> Self {
        let sent = present
            .values()
            .filter_map(|unit| Quadlet::of(&unit.file)?.sent_image());
        Sender {
            client,
            present,
            is_dry_run,
            built: BTreeMap::new(),
            known: sent.map(|image| (image.id, image)).collect(),
        }
    }

    /// Builds the image of a Quadlet with `Project=`. Its file is `path` in the directory `root`.
    pub(super) async fn build(
        &mut self,
        unit: &UnitName,
        quadlet: &Quadlet,
        root: &Path,
        path: &Path,
    ) -> Result<()> {
        let Some((engine, image)) = quadlet.image_source() else {
            return Ok(());
        };
        let Some(project) = model::files::project(&quadlet.file) else {
            return Ok(());
        };
        let project = root.join(path).with_file_name(project);
        if self.built.get(image) == Some(&project) {
            return Ok(());
        }
        self.built.insert(image.to_owned(), project.clone());
        let machines = self.client.machine_summaries().await?;
        let mut possible = possible_machines(unit, &quadlet.file, &machines).into_iter();
        // an x86_64 laptop builds for arm64 if the unit may run on an aarch64 machine
        let foreign_machine =
            possible.find(|machine| !can_run(&machine.architecture, std::env::consts::ARCH));
        let build = Build {
            engine,
            image,
            project: &project,
            processor: foreign_machine.map(|machine| name_in_images(&machine.architecture)),
        };
        let built = build.run(&root.join(unit_directory::CREDENTIALS)).await;
        warnings::apply_cluster_policy(self.client).await;
        built.with_context(|| format!("{unit}: cannot build {image}"))
    }

    /// Sends the local image of a Quadlet, and returns the unit file pinned to it. If this computer
    /// lacks the image, the unit keeps the one that it has in the cluster. `None` without
    /// `ImageFrom=`.
    pub(super) async fn pin(
        &mut self,
        unit: &UnitName,
        quadlet: &Quadlet,
    ) -> Result<Option<UnitFile>> {
        let Some((engine, name)) = quadlet.image_source() else {
            return Ok(None);
        };
        let stored = self
            .present
            .get(unit)
            .and_then(|old| Quadlet::of(&old.file));
        let image = match LocalImage::find(engine, name).await {
            Ok(local) => {
                self.check_platform(unit, quadlet, name, &local.platform)
                    .await?;
                self.send(name, &local, stored.and_then(|old| old.sent_image()))
                    .await
                    .with_context(|| format!("cannot send the image {name}"))?
            }
            Err(error) => {
                let stored = stored
                    .filter(|stored| {
                        stored
                            .image_source()
                            .is_some_and(|(_, source)| source == name)
                    })
                    .and_then(|old| old.sent_image());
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

    /// Fails if the unit may be placed on a machine that cannot run an image for `platform`.
    async fn check_platform(
        &self,
        unit: &UnitName,
        quadlet: &Quadlet,
        name: &str,
        platform: &str,
    ) -> Result<()> {
        let target = name_on_machines(platform.trim_start_matches("linux/"));
        let machines = self.client.machine_summaries().await?;
        let mut possible = possible_machines(unit, &quadlet.file, &machines).into_iter();
        let Some(machine) = possible.find(|candidate| !can_run(&candidate.architecture, target))
        else {
            return Ok(());
        };
        let needed = name_in_images(&machine.architecture);
        bail!(
            "{unit}: {name} is built for {platform}, which machine {} cannot run; build it with \
             --platform=linux/{needed}, or choose the machines with MachineMetadata=",
            short_id(&machine.machine_id)
        )
    }

    /// Sends an image unless the cluster has it. `earlier` is the image that the unit has now.
    async fn send(
        &mut self,
        name: &str,
        local: &LocalImage<'_>,
        earlier: Option<SentImage>,
    ) -> Result<SentImage> {
        let id = local.id;
        if let Some(image) = self.known.get(&id) {
            return Ok(*image);
        }
        // /tmp may be in memory
        let parent =
            tempfile::tempdir_in(std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into()))?;
        let directory = parent.path().join("saved");
        os::file::create_directory(&directory, 0o700)?;
        if !self.is_dry_run {
            output::eprint(&format!("Image {name} is {}", id.short()));
        }
        let files = match self.send_changes(local, earlier, &directory).await {
            Some(sent) => sent?,
            None => self.upload(&local.save(&directory).await?).await?,
        };
        Ok(*self.known.entry(id).or_insert(SentImage { id, files }))
    }

    /// Sends an image without reading the layers that it shares with the unit's earlier image. Returns
    /// `None` if podman cannot omit these layers, or the cluster has lost one of them.
    async fn send_changes(
        &self,
        local: &LocalImage<'_>,
        earlier: Option<SentImage>,
        directory: &Path,
    ) -> Option<Result<Digest>> {
        let earlier = earlier.filter(|_| local.can_omit_layers())?;
        let manifest = timeout(MANIFEST_TIMEOUT, read_manifest(self.client, earlier.files));
        let manifest = manifest.await.ok()?.ok()?;
        let tree = local.save_changes(&manifest, directory).await.ok()?;
        match self.upload(&tree).await {
            Err(error) if matches!(error.downcast_ref(), Some(TransferError::Unknown(_))) => None,
            sent => Some(sent),
        }
    }

    /// Uploads the files of an image, except in a dry run. Returns the digest of their manifest.
    async fn upload(&self, tree: &LocalTree) -> Result<Digest> {
        if !self.is_dry_run {
            upload(self.client, vec![tree]).await?;
        }
        Ok(tree.digest)
    }
}

/// What images call the processor of a machine: `amd64` for `x86_64`.
fn name_in_images(processor: &str) -> &str {
    let found = PROCESSORS
        .iter()
        .find(|(_, on_machines)| *on_machines == processor);
    found.map_or(processor, |(in_images, _)| in_images)
}

/// What machines call the processor of an image: `x86_64` for `amd64`.
fn name_on_machines(processor: &str) -> &str {
    let found = PROCESSORS
        .iter()
        .find(|(in_images, _)| *in_images == processor);
    found.map_or(processor, |(_, on_machines)| on_machines)
}
