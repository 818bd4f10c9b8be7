//! A directory with exported units: one unit file per unit, and a manifest.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use local_units::local_file::{self, MAX_SOURCE_BYTES, cannot_read};
use serde::{Deserialize, Serialize};
use tempfile::{NamedTempFile, TempPath};
use unitfile::{UnitFile, UnitName};

use super::{ImportCandidate, TransferredUnit, export_files};

/// Name of the manifest. It is not a valid unit name.
const MANIFEST: &str = "fleet-export.json";
/// Prefix of the files that an export has written and not renamed yet.
const STAGED_PREFIX: &str = ".fleet-export-";
/// Version of the manifest format.
const VERSION: u32 = 1;

/// The manifest of an export.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Manifest {
    version: u32,
    units: Vec<ManifestEntry>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestEntry {
    name: String,
    /// SHA-1 of the unit file, as in `fleetctl list-unit-files`.
    hash: String,
    desired_state: String,
    /// The machine of a unit with `Sticky=yes`.
    #[serde(default, rename = "machineID", skip_serializing_if = "Option::is_none")]
    machine_id: Option<String>,
}

/// Writes units to a directory, and deletes the files of an earlier export that are not among them.
///
/// All files are written before the first one is replaced, so a full disk leaves the earlier export
/// unchanged. The manifest is replaced last, and never names a missing file.
///
/// # Errors
/// If the directory has other files, or cannot be written.
pub(crate) fn write(directory: &Path, units: &[TransferredUnit]) -> Result<()> {
    let abandoned = check_destination(directory)?;
    let previous = read_manifest(directory)?;
    let texts = units
        .iter()
        .map(|unit| (unit.name.as_str(), unit.file.to_string()));
    replace_files(directory, texts.chain([(MANIFEST, format_manifest(units))]))?;
    let names: BTreeSet<&str> = units.iter().map(|unit| unit.name.as_str()).collect();
    for entry in previous.into_iter().flat_map(|manifest| manifest.units) {
        // an invalid name was never written, and might be a path outside the directory
        if !names.contains(entry.name.as_str()) && UnitName::parse(&entry.name).is_ok() {
            remove(&directory.join(entry.name))?;
        }
    }
    export_files::remove_others(directory, units)
        .with_context(|| format!("cannot delete the files of earlier versions in {directory:?}"))?;
    abandoned.iter().try_for_each(|path| remove(path))
}

/// Creates the directory of an export, if it is missing. Returns the files of an interrupted export.
///
/// # Errors
/// If the directory has other files, or cannot be read.
pub(crate) fn check_destination(directory: &Path) -> Result<Vec<PathBuf>> {
    fs::create_dir_all(directory).with_context(|| format!("cannot create {directory:?}"))?;
    let entries = fs::read_dir(directory).with_context(|| format!("cannot read {directory:?}"))?;
    let (staged, others): (Vec<_>, _) = entries
        .flatten()
        .map(|entry| entry.path())
        .partition(|path| is_staged(path));
    let was_interrupted = !staged.is_empty();
    // Also true of an empty directory. `export` writes the shipped files before it calls `write`.
    let has_only_shipped_files = others
        .iter()
        .all(|path| path.ends_with(export_files::FILES));
    let has_export = read_manifest(directory)?.is_some();
    ensure!(
        has_export || was_interrupted || has_only_shipped_files,
        "{directory:?} is not empty and does not contain an export; use a new directory"
    );
    Ok(staged)
}

/// Reads the units of an export.
///
/// # Errors
/// If the directory does not contain an export.
pub(crate) fn read(directory: &Path) -> Result<Vec<ImportCandidate>> {
    let Some(manifest) = read_manifest(directory)? else {
        bail!(
            "{directory:?} does not contain an export ({MANIFEST} is missing); to submit unit \
             files, use \"fleetctl submit {}\"",
            directory.join("*.service").display()
        );
    };
    let candidates = manifest.units.into_iter().map(|entry| ImportCandidate {
        unit: read_unit(directory, &entry).map_err(|error| format!("{error:#}")),
        name: entry.name,
    });
    Ok(candidates.collect())
}

fn read_unit(directory: &Path, entry: &ManifestEntry) -> Result<TransferredUnit> {
    let name = UnitName::parse(&entry.name)?;
    let path = directory.join(name.as_str());
    let bytes = local_file::read_found(&path, MAX_SOURCE_BYTES).with_context(cannot_read(&path))?;
    // a file that was not edited must keep its hash, so it is read exactly as it was printed
    let unedited = std::str::from_utf8(&bytes)
        .ok()
        .and_then(|text| UnitFile::from_canonical(text).ok())
        .filter(|file| file.hash().to_string() == entry.hash);
    let file = match unedited {
        Some(file) => file,
        None => UnitFile::parse(&bytes).with_context(|| path.display().to_string())?,
    };
    let desired_state = entry.desired_state.parse()?;
    Ok(TransferredUnit {
        name,
        file,
        desired_state,
        machine_id: entry.machine_id.clone(),
    })
}

fn is_staged(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with(STAGED_PREFIX))
}

fn read_manifest(directory: &Path) -> Result<Option<Manifest>> {
    let path = directory.join(MANIFEST);
    let text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result.with_context(|| format!("cannot read {path:?}"))?,
    };
    let manifest: Manifest =
        serde_json::from_slice(&text).with_context(|| format!("malformed manifest {path:?}"))?;
    ensure!(
        manifest.version == VERSION,
        "manifest {path:?} has version {}; this fleetctl supports version {VERSION}",
        manifest.version
    );
    Ok(Some(manifest))
}

fn format_manifest(units: &[TransferredUnit]) -> String {
    let entries = units.iter().map(|unit| ManifestEntry {
        name: unit.name.to_string(),
        hash: unit.file.hash().to_string(),
        desired_state: unit.desired_state.to_string(),
        machine_id: unit.machine_id.clone(),
    });
    let manifest = Manifest {
        version: VERSION,
        units: entries.collect(),
    };
    // strings and numbers can always be serialized
    serde_json::to_string_pretty(&manifest).unwrap_or_default() + "\n"
}

/// Writes all texts to temporary files, then gives the files their names, in this order.
fn replace_files<'a>(
    directory: &Path,
    texts: impl Iterator<Item = (&'a str, String)>,
) -> Result<()> {
    let mut staged = Vec::new();
    for (name, text) in texts {
        let path = directory.join(name);
        let file = stage(directory, &text).with_context(|| format!("cannot write {path:?}"))?;
        staged.push((file, path));
    }
    for (file, path) in staged {
        file.persist(&path)
            .map_err(|error| error.error)
            .with_context(|| format!("cannot write {path:?}"))?;
    }
    Ok(())
}

fn stage(directory: &Path, text: &str) -> io::Result<TempPath> {
    let (mut file, path) = NamedTempFile::with_prefix_in(STAGED_PREFIX, directory)?.into_parts();
    file.write_all(text.as_bytes())?;
    let world_readable = fs::Permissions::from_mode(0o644);
    file.set_permissions(world_readable)?;
    Ok(path)
}

fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot delete {path:?}"))
        }
        _ => Ok(()),
    }
}
