//! Notices changes of the `.env`, `env_file` and secrets from which a Compose file was converted.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use api_types::warning::WarningKind;
use local_units::local_file::{self, MAX_SOURCE_BYTES};
use model::content::Digest;
use terminal::warnings;
use unit_directory::CREDENTIALS;

/// The digests of the files by their absolute paths. They allow guessing, so the record is among the
/// credentials, which stay out of git.
const RECORD: &str = ".converted-files";

fn digest(path: &Path) -> Option<Digest> {
    Some(Digest::of(
        &local_file::read_found(path, MAX_SOURCE_BYTES).ok()?,
    ))
}

/// Remembers the present content of those `sources` that exist.
pub(super) fn record(units: &Path, sources: &[PathBuf]) -> Result<()> {
    let entry = |path: &PathBuf| {
        Some((
            path.canonicalize().ok()?.to_str()?.to_owned(),
            digest(path)?,
        ))
    };
    let digests = BTreeMap::from_iter(sources.iter().filter_map(entry));
    if digests.is_empty() {
        return Ok(());
    }
    let (text, path) = (
        serde_json::to_string(&digests)?,
        units.join(CREDENTIALS).join(RECORD),
    );
    os::file::create_directory(&units.join(CREDENTIALS), 0o700)
        .and_then(|()| os::file::replace_durably(&path, text, 0o600))
        .with_context(|| format!("Error writing {}", path.display()))
}

pub(super) fn warn_if_changed(units: &Path) {
    let record = units.join(CREDENTIALS).join(RECORD);
    let text = fs::read(&record).unwrap_or_default();
    let digests: BTreeMap<PathBuf, Digest> = serde_json::from_slice(&text).unwrap_or_default();
    for (path, converted) in digests {
        if digest(&path).is_some_and(|present| present != converted) {
            warnings::warn(&WarningKind::OutdatedEnv.says(format!(
                "{} has changed since the conversion, and is not read; make the change in {} too, and delete {}",
                path.display(),
                units.display(),
                record.display()
            )));
        }
    }
}
