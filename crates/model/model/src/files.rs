//! The files that travel with a unit (`Files=`).
//!
//! `Files=` names files and directories beside the unit file. fleetctl lists them in a [`Manifest`],
//! and adds the manifest's digest to the `[X-Fleet]` section, as in `FilesVersion=DIGEST`. A changed
//! file is therefore a new version of the unit file, and reaches running units like any other one.

mod manifest;
mod path;

use unitfile::{UnitFile, UnitOption};

use crate::content::Digest;
use crate::requirements::{FILES, FILES_VERSION, IMAGE_FILES, PROJECT, SECTION};

pub use manifest::{Difference, Entry, Manifest, ManifestError};
pub use path::{PathError, check_link, check_path};

/// The directory of a machine in which each unit finds its files, under its name without the type.
pub const DIRECTORY: &str = "/opt/fleet";

/// Returns the paths that `Files=` names, without `./` at their start and `/` at their end. They may be
/// invalid.
pub fn named_paths(file: &UnitFile) -> Vec<String> {
    let mut paths = Vec::new();
    for line in file.values(SECTION, FILES) {
        if line.trim().is_empty() {
            paths.clear();
        }
        paths.extend(words(line).iter().map(|word| normalize(word).to_owned()));
    }
    paths.extend(shipped_project(file).map(|_| PROJECT_PATH.to_owned()));
    paths
}

/// Where the files of `Project=` are among those of the unit.
pub const PROJECT_PATH: &str = "app";

/// Returns `Project=`: a directory on the operator's computer, relative to the unit file.
pub fn project(file: &UnitFile) -> Option<&str> {
    file.values(SECTION, PROJECT)
        .last()
        .filter(|path| !path.is_empty())
}

/// Returns the [project], unless it becomes the image of a container.
pub fn shipped_project(file: &UnitFile) -> Option<&str> {
    project(file).filter(|_| file.section("Container").next().is_none())
}

/// Returns the digest of the manifest of a unit's files; none if it has no files.
pub fn files_version(file: &UnitFile) -> Option<Digest> {
    let digest = file.values(SECTION, FILES_VERSION).last()?.trim();
    digest.parse().ok()
}

/// Returns the digest of the manifest with the layers of a unit's image (`ImageFrom=`).
pub fn image_files(file: &UnitFile) -> Option<Digest> {
    file.values(SECTION, IMAGE_FILES).last()?.parse().ok()
}

/// Returns the manifests that the cluster keeps for a version.
pub fn manifests(file: &UnitFile) -> impl Iterator<Item = Digest> + use<> {
    files_version(file).into_iter().chain(image_files(file))
}

/// Returns the file with the digest of a manifest.
#[must_use]
pub fn with_files_version(file: &UnitFile, manifest: Digest) -> UnitFile {
    if files_version(file) == Some(manifest) {
        return file.clone();
    }
    let mut options = without_files_version(file).options().to_vec();
    options.push(UnitOption {
        section: SECTION.to_owned(),
        name: FILES_VERSION.to_owned(),
        value: manifest.to_string(),
    });
    // a file that cannot be printed is refused when it is submitted
    UnitFile::from_options(options).unwrap_or_else(|_| file.clone())
}

/// Returns the file without the digest of its manifest.
#[must_use]
pub fn without_files_version(file: &UnitFile) -> UnitFile {
    file.without(SECTION, FILES_VERSION)
}

/// Whether two versions of a unit have other files, and are the same otherwise.
pub fn only_files_differ(old: &UnitFile, new: &UnitFile) -> bool {
    files_version(old) != files_version(new)
        && without_files_version(old).means_the_same(&without_files_version(new))
}

/// Splits a line at the white space outside of quotes, and removes the quotes.
pub fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for c in line.chars() {
        match c {
            '"' | '\'' if quote.is_none() => quote = Some(c),
            c if quote == Some(c) => quote = None,
            c if c.is_whitespace() && quote.is_none() => words.push(String::new()),
            c => words.last_mut().into_iter().for_each(|word| word.push(c)),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

fn normalize(path: &str) -> &str {
    match path.trim_start_matches("./").trim_end_matches('/') {
        "" => path,
        trimmed if trimmed.starts_with('/') => path,
        trimmed => trimmed,
    }
}
