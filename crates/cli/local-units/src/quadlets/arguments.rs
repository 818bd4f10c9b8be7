//! Quadlets as arguments of commands such as `start`. Each is read with those beside it.
//!
//! To *pin* an image is to write its digest into the unit file, so that all machines run the same
//! image. `present` are the units that the cluster has now.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::bail;
use client::{Client, ClientError};
use quadlet::{Quadlet, QuadletName, with_pinned_image};
use terminal::output;
use unit_directory::{FileKind, SourceFile, is_quadlet_source};
use unitfile::{UnitFile, UnitName};

use super::images::{self, Pulls};
use super::sending::Sender;
use super::{Quadlets, parse_source, present_units, quadlet_of};
use crate::check::Check;
use crate::local_file::{self, MAX_SOURCE_BYTES};
use crate::source_files::list_with_drop_ins;

/// Reads the Quadlets of a directory and their drop-ins, without those of sub-directories.
pub fn read_siblings(directory: &Path) -> Vec<SourceFile> {
    let root = Path::new(".").join(directory);
    let mut files = list_with_drop_ins(&root, Path::new(""));
    files.retain_mut(|file| {
        if !is_quadlet_source(file) {
            return false;
        }
        let Ok(content) = local_file::read_found(&root.join(&file.path), MAX_SOURCE_BYTES) else {
            return false;
        };
        file.content = content;
        true
    });
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// The Quadlets in the directories of one command's arguments.
#[derive(Default)]
pub struct LocalQuadlets {
    /// The Quadlets of each directory, and the unit files into which they were translated.
    directories: BTreeMap<PathBuf, (Quadlets, Vec<SourceFile>)>,
}

impl LocalQuadlets {
    /// The Quadlets beside `path` that systemd would start with a unit: those that it needs, and the
    /// members of a pod. All names are without the namespace.
    pub async fn started_with(
        &mut self,
        client: &Client,
        unit: &UnitName,
        path: &Path,
    ) -> Vec<UnitName> {
        let (_, files) = self.beside(client, path).await;
        let mut quadlets = BTreeMap::from_iter(files.iter().filter_map(quadlet_of));
        let Some(own) = quadlets
            .get(unit)
            .or_else(|| quadlets.get(&unit.template()?))
        else {
            return Vec::new();
        };
        let required = model::UnitSpec::new(unit, &own.file).starts;
        quadlets.retain(|other, quadlet| {
            !other.is_template()
                && (required.contains(other) || starts_with_pod(quadlet, unit.as_str()))
        });
        quadlets.into_keys().collect()
    }

    /// Returns the Quadlets in the directory of `path`, and their unit files. Reads them only once.
    async fn beside(&mut self, client: &Client, path: &Path) -> &mut (Quadlets, Vec<SourceFile>) {
        let directory = path.parent().unwrap_or(Path::new(""));
        if !self.directories.contains_key(directory) {
            let mut files = read_siblings(directory);
            let quadlets = Quadlets::translate(client, directory, &mut files).await;
            self.directories
                .insert(directory.to_owned(), (quadlets, files));
        }
        self.directories.entry(directory.to_owned()).or_default()
    }

    /// Returns the unit file for a `path` such as `web.service`, translated from a Quadlet in the
    /// same directory, such as `web.container`. An unchanged tag keeps the digest that it has in
    /// the cluster. `None` if there is no such Quadlet.
    ///
    /// # Errors
    /// The Quadlet has an error, or the cluster does not answer.
    pub async fn unit_file(
        &mut self,
        client: &Client,
        path: &Path,
    ) -> anyhow::Result<Option<UnitFile>> {
        let (quadlets, files) = self.beside(client, path).await;
        let is_unit = |name: &UnitName| {
            path.file_name()
                .is_some_and(|file_name| file_name == name.as_str())
        };
        let source = files
            .iter()
            .find(|file| matches!(&file.kind, FileKind::Unit(name) if is_unit(name)));
        let mut errors = quadlets
            .report
            .problems
            .iter()
            .filter(|problem| problem.error);
        // An error in `web.container.d/a.conf` belongs to `web.container`. Compare by name too,
        // because a Quadlet that cannot be parsed has no `source`.
        let error = errors.find(|error| {
            let owner = error
                .path
                .split_once(".d/")
                .map_or(&*error.path, |(owner, _)| owner);
            source.is_some_and(|file| file.path == Path::new(owner))
                || QuadletName::parse(owner)
                    .is_some_and(|quadlet| is_unit(quadlet.default_service()))
        });
        if let Some(error) = error {
            bail!("{}: {}", error.path, error.message);
        }
        let Some((name, quadlet)) = source.and_then(quadlet_of) else {
            return Ok(None);
        };
        quadlets.require_present()?;
        // only find the digest here; `prepare` sends the image
        let is_dry_run = true;
        if let Some(pinned) = Sender::new(client, &quadlets.present, is_dry_run)
            .pin(&name, &quadlet)
            .await?
        {
            return Ok(Some(pinned));
        }
        if let Some((tagged, pinned)) = quadlets.present.get(&name).and_then(images::pin_of)
            && quadlet.moving_image().as_ref() == Some(&tagged)
        {
            return Ok(Some(with_pinned_image(&quadlet.file, &pinned)));
        }
        Ok(Some(quadlet.file))
    }

    /// Checks the local Quadlets among the files that are to be submitted, and pins their new images.
    ///
    /// # Errors
    /// podman rejects one, or an image cannot be pulled.
    pub async fn prepare(
        &mut self,
        client: &Client,
        submitted: &mut [(&UnitName, &mut UnitFile)],
    ) -> anyhow::Result<()> {
        let is_submitted = |name: &UnitName| {
            let mut names = submitted.iter().map(|(name, _)| *name);
            let name = client.namespace().qualify(name.as_str());
            names.any(|unit| {
                unit.as_str() == name
                    || unit
                        .template()
                        .is_some_and(|template| template.as_str() == name)
            })
        };
        let mut check = Check::default();
        for (directory, (quadlets, files)) in &mut self.directories {
            files.retain(|file| matches!(&file.kind, FileKind::Unit(name) if is_submitted(name)));
            quadlets.keep_problems(|path| files.iter().any(|file| file.path == path));
            check.add(directory, quadlets.problems(client, files).await);
            quadlets.print_advice(directory);
        }
        output::eprint(&check.to_text());
        if check.has_errors() {
            bail!("podman rejects a Quadlet");
        }
        // send the images that come from this computer
        for (quadlets, files) in self.directories.values() {
            let is_dry_run = false;
            let mut sender = Sender::new(client, &quadlets.present, is_dry_run);
            for (unit, quadlet) in files.iter().filter_map(quadlet_of) {
                sender.pin(&unit, &quadlet).await?;
            }
        }
        // have the machines pull the images that still lack a digest
        let units = submitted
            .iter()
            .filter_map(|(name, file)| Some(((*name).clone(), Quadlet::of(file)?)));
        let new = Vec::from_iter(units.filter(|(_, quadlet)| quadlet.pinned_image().is_none()));
        let pins = images::resolve(client, &new, &BTreeMap::new(), Pulls::New, None).await?;
        for (_, file) in submitted {
            let image = Quadlet::of(file).and_then(|quadlet| quadlet.moving_image());
            if let Some(pin) = image.and_then(|image| pins.get(&image)) {
                **file = with_pinned_image(file, pin);
            }
        }
        Ok(())
    }
}

/// The service of a Quadlet with `ServiceName=`, by the local file or by the units of the cluster.
pub async fn find_service(client: &Client, path: &Path) -> Option<UnitName> {
    let name = QuadletName::parse(path.file_name()?.to_str()?)?;
    if let Ok(content) = local_file::read_found(path, MAX_SOURCE_BYTES) {
        let source = SourceFile {
            content,
            ..SourceFile::new(path.to_owned()).ok()?
        };
        return parse_source(&source)?.service().ok();
    }
    let mut units = present_units(client).await.ok()?.into_iter();
    let (service, _) =
        units.find(|(_, unit)| QuadletName::of(&unit.file).as_ref() == Some(&name))?;
    Some(service)
}

fn starts_with_pod(member: &Quadlet, pod: &str) -> bool {
    is_member(member, pod)
        && member
            .file
            .values("Install", "WantedBy")
            .any(|target| target == pod)
}

fn is_member(quadlet: &Quadlet, pod: &str) -> bool {
    let own = quadlet.pod();
    quadlet
        .uses()
        .iter()
        .any(|used| Some(&used.name) == own.as_ref() && used.service.as_str() == pod)
}

/// The units of the cluster that are members of these pods, each with the position of its pod.
/// `is_start`: only those that start with their pod. All names are without the namespace.
///
/// # Errors
/// The request fails.
pub async fn pod_members(
    client: &Client,
    pods: &[&str],
    is_start: bool,
) -> Result<Vec<(usize, UnitName)>, ClientError> {
    let belongs_to = if is_start { starts_with_pod } else { is_member };
    let units = present_units(client).await?.into_iter();
    let members = units.filter_map(|(name, unit)| {
        let quadlet = Quadlet::of(&unit.file).filter(|_| !name.is_template())?;
        Some((pods.iter().position(|pod| belongs_to(&quadlet, pod))?, name))
    });
    Ok(members.collect())
}
