//! Notices changes of a project's `.env`, which only the first conversion reads.
//!
//! `.env` often has values for development, so a difference from the credential means nothing. Only
//! a change since the last conversion counts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use api_types::warning::WarningKind;
use local_units::local_file::{self, MAX_SOURCE_BYTES};
use model::content::Digest;
use procfile::Dotenv;
use terminal::{output, warnings};
use unit_directory::CREDENTIALS;

/// The digests of the values at the last conversion. They allow guessing, so the file is among the
/// credentials, which stay out of git. `apply` sends no hidden file that no unit names.
const DIGESTS: &str = ".converted-env";

type Values = BTreeMap<String, String>;

/// The `.env` of a converted project.
pub(super) struct ProjectEnv {
    /// The directory of the units.
    units: PathBuf,
    path: PathBuf,
}

impl ProjectEnv {
    /// `project` is relative to `units`.
    pub(super) fn new(units: &Path, project: &Path) -> Self {
        ProjectEnv {
            units: units.to_owned(),
            path: units.join(project).join(".env"),
        }
    }

    /// Warns, for `apply`, of the changes that the credential lacks.
    pub(super) fn warn_if_changed(&self) {
        if let Some(changes) = self.describe_changes() {
            warnings::warn(&WarningKind::OutdatedEnv.says(format!(
                "{changes}; repeating \"fleetctl convert\" ends this warning"
            )));
        }
    }

    /// Names, for `convert`, the changes that the credential lacks.
    pub(super) fn note_changes(&self) {
        if let Some(changes) = self.describe_changes() {
            output::eprint(&changes);
        }
    }

    /// Remembers the present values, if the project has the file.
    pub(super) fn record(&self) -> Result<()> {
        if self.path.symlink_metadata().is_err() || self.path.is_dir() {
            return Ok(());
        }
        let digests = digests(&read(&self.path).unwrap_or_default());
        let (text, path) = (serde_json::to_string(&digests)?, self.record_path());
        os::file::create_directory(&self.units.join(CREDENTIALS), 0o700)
            .and_then(|()| os::file::replace_durably(&path, text, 0o600))
            .with_context(|| format!("Error writing {}", path.display()))
    }

    fn describe_changes(&self) -> Option<String> {
        let values = read(&self.path)?;
        let units = self.units.canonicalize().ok()?;
        let name = procfile::safe_name(&units.file_name()?.to_string_lossy());
        let credential = self.units.join(CREDENTIALS).join(format!("{name}.env"));
        let deployed = read(&credential).unwrap_or_default();
        let text = fs::read_to_string(&credential).unwrap_or_default();
        let is_copied = |name: &String| {
            // a credential for podman has no quotes, and `Dotenv` may misread its values
            let line = values.get(name).map(|value| format!("{name}={value}"));
            deployed.get(name) == values.get(name)
                || text.lines().any(|it| Some(it) == line.as_deref())
        };
        let mut names = self.changed_names(&values)?;
        // the units set `PORT` themselves
        names.retain(|name| name != "PORT" && !is_copied(name));
        (!names.is_empty()).then(|| {
            format!(
                ".env has changes that are not deployed from there: {}; copy them to {}, or use \
                 \"fleetctl credential set --set {name}\"",
                Vec::from_iter(names).join(", "),
                credential.display()
            )
        })
    }

    /// The variables that were added, changed or removed since the last conversion.
    fn changed_names(&self, values: &Values) -> Option<BTreeSet<String>> {
        let recorded = fs::read(self.record_path()).ok();
        let recorded = recorded.and_then(|text| serde_json::from_slice(&text).ok());
        // a clone and a directory from before 1.7.0 have no digests, so the times decide
        let Some(recorded): Option<BTreeMap<String, Digest>> = recorded else {
            let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
            let converted = modified(&self.units.join(super::written::RECORD))?;
            return (modified(&self.path)? > converted).then(|| values.keys().cloned().collect());
        };
        let present = digests(values);
        let names = present.keys().chain(recorded.keys());
        let changed = names.filter(|name| present.get(*name) != recorded.get(*name));
        Some(changed.cloned().collect())
    }

    fn record_path(&self) -> PathBuf {
        self.units.join(CREDENTIALS).join(DIGESTS)
    }
}

fn read(path: &Path) -> Option<Values> {
    let bytes = local_file::read_found(path, MAX_SOURCE_BYTES).ok()?;
    Some(Dotenv::parse(&unitfile::decode_lossy(&bytes)).into_values())
}

fn digests(values: &Values) -> BTreeMap<String, Digest> {
    let digest = |(name, value): (&String, &String)| (name.clone(), Digest::of(value.as_bytes()));
    values.iter().map(digest).collect()
}
