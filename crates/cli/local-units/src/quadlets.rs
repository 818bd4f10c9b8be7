//! Quadlets: fleetctl submits each as the unit of its service.
//!
//! | file | content |
//! |---|---|
//! | `generator` | what podman's generator on a machine says about them |
//! | `images` | pins their images to digests |
//! | `local_image` | reads an image from this computer's podman or Docker |
//! | `building` | builds the image of a project |
//! | `sending` | sends images from this computer |
//! | `image_volumes` | the data that podman deletes with a container |
//! | `converted` | volumes of `convert` that would hide the data of a relative directory |
//! | `arguments` | Quadlets as arguments of commands, without a directory to apply |

mod arguments;
mod building;
mod converted;
mod generator;
mod image_volumes;
mod images;
mod local_image;
mod sending;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Context;
use api_types::v2::FileProblem;
use client::{Client, ClientError, unit_file};
use model::Namespace;
use quadlet::{MountSource, Quadlet, QuadletName, REGISTRY_LOGIN, with_pinned_image};
use terminal::output;
use unit_directory::{
    FileKind, Found, PresentUnit, QuadletReport, SourceFile, Surroundings, is_quadlet_source,
    translate_quadlets,
};
use unitfile::UnitName;

use crate::local_file;
pub use arguments::{LocalQuadlets, find_service, pod_members, read_siblings};
pub(crate) use building::SECTION as BUILD_SECTION;
pub use building::on_machine::serve as serve_build;
pub(crate) use generator::for_systemd;
pub use images::Pulls;

/// Larger files are not searched for the cluster's names.
const MAX_SEARCHED_BYTES: usize = 256 << 10;

/// The Quadlets of one directory.
#[derive(Default)]
pub struct Quadlets {
    root: std::path::PathBuf,
    report: QuadletReport,
    /// The units of the cluster, if the directory has Quadlets.
    present: BTreeMap<UnitName, PresentUnit>,
    /// Why `present` could not be read. Nothing may be submitted then, because a group of Quadlets
    /// could move to another machine, and a tag could get another image.
    error: Option<ClientError>,
}

impl Quadlets {
    /// Replaces the Quadlets among the files of a directory with the unit files of their services.
    pub async fn translate(client: &Client, root: &Path, files: &mut Vec<SourceFile>) -> Quadlets {
        let mut quadlets = Quadlets {
            root: root.to_owned(),
            ..Quadlets::default()
        };
        if !files.iter().any(is_quadlet_source) {
            return quadlets;
        }
        let mut outside = BTreeMap::new();
        match all_units(client).await {
            Ok(all) => {
                (quadlets.present, outside) = split_by_namespace(all, client.namespace().get())
            }
            Err(error) => quadlets.error = Some(error),
        }
        let around = Surroundings {
            look: &|path| look(&Path::new(".").join(root), path),
            is_used: &|path| is_private_to_other_user(&Path::new(".").join(root).join(path)),
            present: &quadlets.present,
            outside: &outside,
        };
        let converted = Vec::from_iter(files.iter().filter_map(converted::Volume::of));
        quadlets.report = translate_quadlets(files, &around);
        let hiding = converted
            .iter()
            .filter_map(|volume| volume.hidden_data(files, &quadlets.present));
        quadlets.report.problems.extend(hiding);
        quadlets
    }

    /// The problems of the Quadlets among `files`, including those that podman finds.
    pub async fn problems(&self, client: &Client, files: &[SourceFile]) -> Vec<FileProblem> {
        let mut problems = self.report.problems.clone();
        let is_refused = |file: &SourceFile| {
            let mut errors = problems.iter().filter(|problem| problem.error);
            errors.any(|error| Path::new(&error.path) == file.path)
        };
        let others = Vec::from_iter(files.iter().filter(|file| !is_refused(file)));
        problems.extend(generator::problems(client, &others).await);
        problems
    }

    /// Keeps only the problems and advice of the files for which `is_kept` is true. A problem in
    /// `web.container.d/a.conf` counts as one of `web.container`.
    pub fn keep_problems(&mut self, is_kept: impl Fn(&Path) -> bool) {
        self.report
            .advice
            .retain(|advice| is_kept(Path::new(&advice.path)));
        self.report.problems.retain(|problem| {
            let owner = problem
                .path
                .split_once(".d/")
                .map_or(&*problem.path, |(owner, _)| owner);
            is_kept(Path::new(owner))
        });
    }

    /// Prints the [advice](Self::advice) on stderr, with paths that begin with `directory`.
    pub fn print_advice(&self, directory: &Path) {
        for mut advice in self.advice().iter().cloned() {
            advice.path = directory.join(&advice.path).display().to_string();
            output::eprint(&crate::problem::format_problem(&advice, "note"));
        }
    }

    /// Returns the remarks about the Quadlets that do not count as problems.
    pub fn advice(&self) -> &[FileProblem] {
        &self.report.advice
    }

    /// Says which Quadlets run together, and which have become sticky.
    pub fn print_notes(&self) {
        self.report
            .notes
            .iter()
            .for_each(|note| output::eprint(note));
    }

    /// Gives the Quadlets among `files` the digests of their images.
    ///
    /// First the machines pull the images that `pulls` selects. Each Quadlet then passes four
    /// steps, where they apply: build its image, pin an image from this computer, pin a pulled
    /// image, and warn of data that podman would delete with the container.
    ///
    /// # Errors
    /// An image cannot be pulled, or the cluster does not answer.
    pub async fn pin_images(
        &mut self,
        client: &Client,
        files: &mut [SourceFile],
        pulls: Pulls,
        is_dry_run: bool,
    ) -> anyhow::Result<()> {
        self.require_present()?;
        let login = files
            .iter()
            .find(|file| file.kind == FileKind::Credential(REGISTRY_LOGIN.to_owned()));
        let login = login.map(|file| String::from_utf8_lossy(&file.content).into_owned());
        let units = Vec::from_iter(files.iter().filter_map(quadlet_of));
        let pins = images::resolve(client, &units, &self.present, pulls, login).await?;
        let mut sender = sending::Sender::new(client, &self.present, is_dry_run);
        // each step parses the file again, because the step before may have rewritten it
        for file in files {
            if let Some((unit, quadlet)) = quadlet_of(file) {
                sender
                    .build(&unit, &quadlet, &self.root, &file.path)
                    .await?;
            }
            if let Some((unit, quadlet)) = quadlet_of(file)
                && let Some(pinned) = sender.pin(&unit, &quadlet).await?
            {
                file.content = pinned.to_string().into_bytes();
            }
            if let Some((_, quadlet)) = quadlet_of(file)
                && let Some(pin) = quadlet.moving_image().and_then(|image| pins.get(&image))
            {
                file.content = with_pinned_image(&quadlet.file, pin)
                    .to_string()
                    .into_bytes();
            }
            if let Some((unit, quadlet)) = quadlet_of(file).filter(|_| pulls != Pulls::None) {
                let present = self
                    .present
                    .get(&unit)
                    .and_then(|stored| Quadlet::of(&stored.file));
                let key = |version: &Quadlet| (version.image(&unit), version.mounts());
                if present.is_none_or(|stored| key(&stored) != key(&quadlet)) {
                    image_volumes::warn(client, &unit, &quadlet).await;
                }
            }
        }
        Ok(())
    }

    fn require_present(&mut self) -> anyhow::Result<()> {
        self.error
            .take()
            .map_or(Ok(()), Err)
            .context("Error retrieving list of units")
    }
}

/// The Quadlet whose service a file describes.
fn quadlet_of(file: &SourceFile) -> Option<(UnitName, Quadlet)> {
    let FileKind::Unit(name) = &file.kind else {
        return None;
    };
    // most directories have none, and need not be parsed again
    if !unitfile::decode_lossy(&file.content).contains(model::requirements::QUADLET) {
        return None;
    }
    Some((name.clone(), Quadlet::of(&file.parse().ok()?)?))
}

/// Parses one file of a Quadlet by itself: the main file, or a drop-in.
fn parse_source(file: &SourceFile) -> Option<Quadlet> {
    let name = file
        .path
        .file_name()
        .and_then(|name| QuadletName::parse(name.to_str()?));
    let directory = || {
        file.path
            .parent()?
            .file_name()?
            .to_str()?
            .strip_suffix(".d")
    };
    // a drop-in gets a made-up name of its kind: `any.container` for `web.container.d/a.conf`
    let name =
        name.or_else(|| QuadletName::parse(&format!("any.{}", directory()?.rsplit('.').next()?)))?;
    Some(Quadlet {
        name,
        file: file.parse().ok()?,
    })
}

/// The relative paths that a Quadlet's file mounts. They contain data, and are not searched for
/// units.
pub(crate) fn mounted_paths(file: &SourceFile) -> Vec<String> {
    let mounts = parse_source(file)
        .into_iter()
        .flat_map(|quadlet| quadlet.mounts());
    let paths = mounts.filter_map(|mount| match mount.source {
        MountSource::Relative(path) => Some(path),
        _ => None,
    });
    paths.collect()
}

/// The credentials that a source may need.
pub(crate) fn named_credentials(file: &SourceFile) -> Vec<String> {
    let quadlet = parse_source(file).filter(|_| is_quadlet_source(file));
    quadlet.map_or(Vec::new(), |quadlet| {
        [quadlet.credentials(), vec![REGISTRY_LOGIN.to_owned()]].concat()
    })
}

type Units = BTreeMap<UnitName, PresentUnit>;

/// The units of the namespace, with the names and files that their authors wrote.
async fn present_units(client: &Client) -> Result<Units, ClientError> {
    Ok(split_by_namespace(all_units(client).await?, client.namespace().get()).0)
}

/// Returns the [`present_units`], and for a namespace also the units that are in none.
fn split_by_namespace(mut all: Units, namespace: Option<&Namespace>) -> (Units, Units) {
    let Some(namespace) = namespace else {
        return (all, Units::new());
    };
    let own = all
        .iter()
        .filter(|(name, _)| namespace.contains(name.as_str()));
    let own = Units::from_iter(own.filter_map(|(name, unit)| {
        let file = model::namespace::as_written(&unit.file);
        let name = UnitName::parse(namespace.plain(name.as_str())).ok()?;
        Some((
            name,
            PresentUnit {
                file,
                ..unit.clone()
            },
        ))
    }));
    all.retain(|_, unit| Namespace::of(&unit.file).is_none());
    (own, all)
}

async fn all_units(client: &Client) -> Result<Units, ClientError> {
    let units = client.units().await?.into_iter().filter_map(|unit| {
        let present = PresentUnit {
            file: unit_file(&unit).ok()?,
            machine: Some(unit.machine_id).filter(|id| !id.is_empty()),
        };
        Some((UnitName::parse(&unit.name).ok()?, present))
    });
    Ok(units.collect())
}

/// Whether a directory is not world-readable, and has another owner than its parent. That is
/// typical after a container has kept its data there.
fn is_private_to_other_user(directory: &Path) -> bool {
    let (own, outer) = (fs::metadata(directory), fs::metadata(directory.join("..")));
    own.is_ok_and(|own| {
        own.mode() & 0o004 == 0 && outer.is_ok_and(|parent| parent.uid() != own.uid())
    })
}

/// Returns what is at a path below `root`: the content of a file, or the names in a directory
/// without those that `.fleetignore` excludes.
fn look(root: &Path, path: &Path) -> Found {
    let path = &root.join(path);
    if let Ok(entries) = fs::read_dir(path) {
        let mut names = Vec::from_iter(
            entries
                .flatten()
                .flat_map(|entry| entry.file_name().into_string()),
        );
        let mut excludes = crate::files::Excludes::below(root);
        names.retain(|name| {
            let path = path.join(name);
            // an invalid `.fleetignore` excludes the file, so that it is not shipped by mistake
            excludes
                .excludes(&path, path.is_dir())
                .is_ok_and(|is_excluded| !is_excluded)
        });
        names.sort();
        Found::Directory(names)
    } else if path.exists() {
        Found::File(local_file::read_found(path, MAX_SEARCHED_BYTES).unwrap_or_default())
    } else {
        Found::Missing
    }
}
