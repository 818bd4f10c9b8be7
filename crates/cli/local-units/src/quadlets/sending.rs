//! Sends images from this computer's podman or Docker (`ImageFrom=`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api_types::warning::WarningKind;
use client::{Client, ClientError, TransferError};
use model::content::Digest;
use quadlet::{Quadlet, SentImage};
use terminal::format::short_id;
use terminal::{output, warnings};
use tokio::time::timeout;
use unitfile::{UnitFile, UnitName, UnitOption};

use super::Units;
use super::building::remote::{self, Outcome};
use super::building::{self, Engine, Location, Request, SECTION};
use super::local_image::LocalImage;
use crate::check::{can_run, possible_machines};
use crate::files::{LocalTree, read_manifest, upload};

/// How long the cluster may look for the list of an earlier image's layers, which it may have lost.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A shorter secret could be in any image by chance.
const MIN_SEARCHED_SECRET: usize = 8;

/// The processors with two names: first the name in images, then the name that machines report.
const PROCESSORS: [(&str, &str); 4] = [
    ("amd64", "x86_64"),
    ("arm64", "aarch64"),
    ("386", "x86"),
    ("ppc64le", "powerpc64"),
];

/// A build has left the secret with this ID in its image. The engine's cache has it too, and a later
/// build with another value would reuse that layer unnoticed.
#[derive(Debug)]
pub(super) struct LeakedSecret(String);

impl std::error::Error for LeakedSecret {}

impl std::fmt::Display for LeakedSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the build has left the secret {} in the image, which every user of the cluster could read; let no step write it to a file",
            self.0
        )
    }
}

/// Sends each image of one command once.
pub(super) struct Sender<'a> {
    client: &'a Client,
    /// The units that the cluster has now.
    present: &'a Units,
    is_dry_run: bool,
    /// The images that the cluster has, by ID.
    known: BTreeMap<Digest, SentImage>,
    /// The project and the options with which each image has been built.
    built: BTreeMap<String, (PathBuf, Vec<UnitOption>)>,
    /// The images that machines have built, by name.
    from_machines: BTreeMap<String, Outcome>,
    /// The secrets of the builds, by ID.
    secrets: BTreeMap<String, Vec<u8>>,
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
            from_machines: BTreeMap::new(),
            secrets: BTreeMap::new(),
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
        let key = (
            project.clone(),
            Vec::from_iter(quadlet.file.section(SECTION).cloned()),
        );
        match self.built.insert(image.to_owned(), key.clone()) {
            Some(earlier) if earlier == key => return Ok(()),
            _ => _ = self.from_machines.remove(image),
        }
        let credentials = root.join(unit_directory::CREDENTIALS);
        let built = async {
            let (request, context) =
                Request::read(&quadlet.file, (engine, image), &project, &credentials)?;
            self.carry_out(unit, quadlet, engine, request, context)
                .await
        };
        let built = built.await;
        warnings::apply_cluster_policy(self.client).await;
        built.with_context(|| format!("{unit}: cannot build {image}"))
    }

    async fn carry_out(
        &mut self,
        unit: &UnitName,
        quadlet: &Quadlet,
        program: &str,
        mut request: Request,
        context: building::Context,
    ) -> Result<()> {
        let stored = self
            .present
            .get(unit)
            .and_then(|old| Quadlet::of(&old.file)?.sent_image());
        let stored = stored.or_else(|| self.present_image(&request.image));
        (request.earlier, request.is_dry_run) =
            (stored.map(|it| (it.id, it.files)), self.is_dry_run);
        let paths = context.checked_paths(&request.image)?;
        let machines = self.client.machine_summaries().await?;
        let possible = possible_machines(unit, &quadlet.file, &machines);
        let foreign = possible
            .iter()
            .find(|it| !can_run(&it.architecture, std::env::consts::ARCH));
        let is_remote = match Location::of(&quadlet.file)? {
            Location::Here => false,
            Location::Cluster => true,
            Location::Auto if foreign.is_some() => true,
            Location::Auto | Location::Unspecified => !Engine::is_usable(program).await,
        };
        output::eprint(&format!("Building {}", request.image));
        if !is_remote {
            // an x86_64 laptop builds for arm64 if the unit may run on an aarch64 machine
            let platform =
                foreign.map(|it| format!("--platform=linux/{}", name_in_images(&it.architecture)));
            let engine = Engine {
                program,
                options: Vec::from_iter(platform),
                log: None,
            };
            self.secrets.extend(request.secrets.clone());
            os::program::find(program)
                .context("a machine can build in its place only if On= allows it")?;
            return engine.build(&request, &context).await;
        }
        warnings::apply_cluster_policy(self.client).await;
        ensure!(
            !warnings::is_refused() || self.is_dry_run,
            "the project is not sent because of the warnings"
        );
        let image = request.image.clone();
        match remote::build(self.client, possible, request, (context, paths)).await {
            // a viewer's dry run compares the units with the image that they have
            Err(error)
                if self.is_dry_run
                    && error.downcast_ref().and_then(ClientError::code) == Some(403) => {}
            outcome => _ = self.from_machines.insert(image, outcome?),
        }
        Ok(())
    }

    /// The image with this name that some unit of the cluster has.
    fn present_image(&self, name: &str) -> Option<SentImage> {
        let mut quadlets = self
            .present
            .values()
            .filter_map(|unit| Quadlet::of(&unit.file));
        quadlets
            .find(|it| it.image_source().is_some_and(|(_, source)| source == name))?
            .sent_image()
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
        if let Some(Outcome {
            id,
            files,
            platform,
        }) = self.from_machines.get(name).cloned()
        {
            self.check_platform(unit, quadlet, name, &platform).await?;
            return Ok(Some(SentImage { id, files }.pin(&quadlet.file)));
        }
        let stored = self
            .present
            .get(unit)
            .and_then(|old| Quadlet::of(&old.file));
        let image = match LocalImage::find(engine, name).await {
            Ok(local) => {
                self.check_platform(unit, quadlet, name, &local.platform)
                    .await?;
                let sent = self
                    .send(name, &local, stored.and_then(|old| old.sent_image()))
                    .await;
                if sent.as_ref().is_err_and(|error| error.is::<LeakedSecret>()) {
                    Engine::forget(engine, name).await;
                }
                sent.with_context(|| format!("cannot send the image {name}"))?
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
        for (id, value) in &self.secrets {
            let value = value.trim_ascii();
            ensure!(
                value.len() < MIN_SEARCHED_SECRET || !tree.contains(value)?,
                LeakedSecret(id.clone())
            );
        }
        if !self.is_dry_run {
            upload(self.client, vec![tree]).await?;
        }
        Ok(tree.digest)
    }
}

/// Sends the image that this machine has built for another computer.
pub(super) async fn send_built(client: &Client, request: &Request) -> Result<Outcome> {
    let (no_units, local) = (
        Units::new(),
        LocalImage::find("podman", &request.image).await?,
    );
    let earlier = request.earlier.map(|(id, files)| SentImage { id, files });
    let mut sender = Sender::new(client, &no_units, request.is_dry_run);
    sender.known.extend(earlier.map(|image| (image.id, image)));
    sender.secrets.clone_from(&request.secrets);
    let SentImage { id, files } = sender.send(&request.image, &local, earlier).await?;
    Ok(Outcome {
        id,
        files,
        platform: local.platform,
    })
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
