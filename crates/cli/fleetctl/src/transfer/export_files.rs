//! The files of exported units (`Files=`): `fleet-files/DIGEST/` has those of each manifest.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use client::Client;
use local_units::files::{LocalTrees, download, upload};
use model::content::Digest;
use model::files::{files_version, image_files, manifests};
use tempfile::TempDir;
use unitfile::UnitFile;

use super::{ImportCandidate, TransferredUnit};

/// The directory within an export. Its name is not that of a unit.
pub(super) const FILES: &str = "fleet-files";

/// Writes the files of a unit to an export, unless it has them already.
///
/// # Errors
/// The cluster does not have them, or they cannot be written.
pub(crate) async fn write(
    client: &Client,
    export: &Path,
    unit: &UnitFile,
    present: &mut LocalTrees,
) -> Result<()> {
    for digest in manifests(unit) {
        let directory = directory_of(export, digest);
        let is_present = if image_files(unit) == Some(digest) {
            present
                .read_image(&directory)
                .is_ok_and(|found| found == digest)
        } else {
            present.has_version(&directory, unit)
        };
        if !is_present {
            // clear the cache, which may describe the edited files that are now replaced
            *present = LocalTrees::default();
            replace(client, export, digest).await?;
        }
    }
    Ok(())
}

async fn replace(client: &Client, export: &Path, digest: Digest) -> Result<()> {
    let directory = directory_of(export, digest);
    let parent = export.join(FILES);
    let staged = fs::create_dir_all(&parent).and_then(|()| TempDir::new_in(&parent));
    let staged = staged.with_context(|| format!("cannot write {parent:?}"))?;
    download(client, digest, staged.path()).await?;
    remove(&directory)
        .and_then(|()| fs::set_permissions(&staged, Permissions::from_mode(0o755)))
        .and_then(|()| fs::rename(&staged, &directory))
        .with_context(|| format!("cannot write {directory:?}"))
}

/// Deletes the files that none of these units has.
pub(super) fn remove_others(export: &Path, units: &[TransferredUnit]) -> io::Result<()> {
    let parent = export.join(FILES);
    if !parent.exists() {
        return Ok(());
    }
    let manifests = units.iter().flat_map(|unit| manifests(&unit.file));
    let needed: BTreeSet<PathBuf> = manifests
        .map(|manifest| directory_of(export, manifest))
        .collect();
    for entry in fs::read_dir(&parent)? {
        let path = entry?.path();
        if path.is_dir() && !needed.contains(&path) {
            remove(&path)?;
        }
    }
    Ok(())
}

/// Reads the files of the units of an export. Like the unit files, they may have been edited.
pub(crate) fn read(export: &Path, candidates: &mut [ImportCandidate]) -> LocalTrees {
    let mut trees = LocalTrees::default();
    for candidate in candidates {
        if let Some(digest) = candidate
            .unit
            .as_ref()
            .ok()
            .and_then(|unit| image_files(&unit.file))
            && let Err(error) = trees.read_image(&directory_of(export, digest))
        {
            candidate.unit = Err(format!("{error:#}"));
        }
        if let Ok(unit) = &mut candidate.unit
            && let Some(digest) = files_version(&unit.file)
        {
            let directory = directory_of(export, digest);
            match trees.pin(&unit.name, unit.file.clone(), &directory) {
                Ok(file) => unit.file = file,
                Err(error) => candidate.unit = Err(format!("{}: {error:#}", directory.display())),
            }
        }
    }
    trees
}

/// Copies the files of units from one cluster to another, through a temporary directory.
///
/// # Errors
/// The source does not have them, or the destination refuses them.
pub(crate) async fn copy(source: &Client, destination: &Client, units: &[UnitFile]) -> Result<()> {
    let manifests: BTreeSet<Digest> = units.iter().flat_map(manifests).collect();
    for digest in manifests {
        let directory = TempDir::new().context("cannot create a temporary directory")?;
        let tree = download(source, digest, directory.path()).await;
        let tree = tree.context("Error retrieving files of --from")?;
        upload(destination, vec![&tree]).await?;
    }
    Ok(())
}

fn directory_of(export: &Path, manifest: Digest) -> PathBuf {
    export.join(FILES).join(manifest.to_string())
}

fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
