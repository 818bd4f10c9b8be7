//! Remembers what a conversion has written, so that the next one can tell the user's edits from its own.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use api_types::warning::WarningKind;
use local_units::local_file::{self, MAX_SOURCE_BYTES};
use model::content::Digest;
use serde::{Deserialize, Serialize};
use terminal::{output, warnings};
use unit_directory::CREDENTIALS;

use super::dotenv::ProjectEnv;

pub(super) const RECORD: &str = ".converted";
const SOURCES: [&str; 2] = ["Procfile", "app.json"];

/// The content of the file `.converted`, which goes into git with the units.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Written {
    #[serde(skip)]
    directory: PathBuf,
    options: Vec<String>,
    /// The digest of each file as it was written. A credential has none, which could reveal it.
    files: BTreeMap<String, Option<Digest>>,
    /// The digests of the project's files that were converted, by their paths from the units.
    sources: BTreeMap<PathBuf, Option<Digest>>,
}

/// Warns if the units in a directory were converted from files that have changed since.
pub(crate) fn warn_if_outdated(directory: &Path) {
    super::copied_secrets::warn_if_changed(directory);
    let sources = Written::open(directory).unwrap_or_default().sources;
    if let Some(project) = sources.keys().next().and_then(|path| path.parent()) {
        ProjectEnv::new(directory, project).warn_if_changed();
    }
    for (path, converted) in sources {
        if digest_of(&directory.join(&path)).is_some_and(|present| Some(present) != converted) {
            warnings::warn(&WarningKind::OutdatedConversion.says(format!(
                "{} has changed since the units were written; repeat \"fleetctl convert\"",
                path.file_name().unwrap_or_default().display()
            )));
        }
    }
}

fn digest_of(source: &Path) -> Option<Digest> {
    local_file::read_found(source, MAX_SOURCE_BYTES)
        .ok()
        .map(text_digest)
}

/// The digest of a text without its carriage returns, because git may change line ends.
fn text_digest(mut bytes: Vec<u8>) -> Digest {
    bytes.retain(|byte| *byte != b'\r');
    Digest::of(&bytes)
}

impl Written {
    /// Opens a directory that is new, empty, or from an earlier conversion.
    pub(super) fn open(directory: &Path) -> Result<Written> {
        let path = directory.join(RECORD);
        let unreadable = || format!("Error reading {}", path.display());
        let record = match os::file::if_exists(fs::read(&path)).with_context(unreadable)? {
            Some(text) => serde_json::from_slice(&text).with_context(unreadable)?,
            None if os::file::entries(directory).next().is_none() => Written::default(),
            None => bail!(
                "{} has files that this command has not written; name a new directory",
                directory.display()
            ),
        };
        Ok(Written {
            directory: directory.to_owned(),
            ..record
        })
    }

    /// Records the options of this conversion. Fails if one of the last conversion is missing: the
    /// application would lose its database or its uploads.
    pub(super) fn record_options(&mut self, options: Vec<&str>) -> Result<()> {
        self.options
            .retain(|earlier| !options.contains(&earlier.as_str()));
        ensure!(
            self.options.is_empty(),
            "The units were written with {}; repeat that, or remove it from {}",
            self.options.join(" and "),
            self.directory.join(RECORD).display()
        );
        self.options = options.into_iter().map(str::to_owned).collect();
        Ok(())
    }

    /// Writes the files that are new or unedited, and names the others. `project` is relative to them.
    pub(super) fn update(
        &mut self,
        project: &Path,
        files: &BTreeMap<String, String>,
    ) -> Result<()> {
        let env = ProjectEnv::new(&self.directory, project);
        if !self.sources.is_empty() {
            env.note_changes();
        }
        for (name, text) in files {
            let path = self.directory.join(name);
            self.write(name, text)
                .with_context(|| format!("Error writing {}", path.display()))?;
        }
        let former = self.files.keys().filter(|name| !files.contains_key(*name));
        for path in former
            .map(|name| self.directory.join(name))
            .filter(|path| path.exists())
        {
            output::eprint(&format!(
                "{} is no longer part of the project; delete it, and apply with --prune",
                path.display()
            ));
        }
        let sources = SOURCES.map(|name| project.join(name));
        self.sources = sources
            .map(|path| (path.clone(), digest_of(&self.directory.join(path))))
            .into();
        env.record()?;
        self.save()
    }

    /// Writes a file, unless the user has edited or deleted it since the last conversion.
    fn write(&mut self, name: &str, text: &str) -> Result<()> {
        let (path, new) = (self.directory.join(name), text_digest(text.into()));
        let is_secret = Path::new(name).starts_with(CREDENTIALS);
        let present = os::file::if_exists(fs::read(&path))?.map(text_digest);
        // `None`: never written; `Some(None)`: a credential, whose digest is not recorded
        let recorded = self.files.get(name).copied();
        let reason_to_keep = match (recorded, present) {
            (_, Some(present)) if present == new => return Ok(()),
            (Some(Some(written)), _) if written == new => return Ok(()),
            (None, None) => None,
            (Some(Some(written)), Some(present)) if written == present => None,
            // a fresh clone has no credentials, and new passwords would replace those in the cluster
            (Some(_), None) => Some("it was deleted, or is not in this clone"),
            (_, Some(_)) if is_secret => Some("edit it to change a value"),
            (_, Some(_)) => Some("you have edited it; convert to a new directory to compare"),
        };
        if let Some(reason) = reason_to_keep {
            output::eprint(&format!("Left {} alone: {reason}", path.display()));
            return Ok(());
        }
        let (directory_mode, mode) = match name {
            _ if is_secret => (0o700, 0o600),
            _ if text.starts_with("#!") => (0o777, 0o777),
            _ => (0o777, 0o666),
        };
        os::file::create_directory(&path.with_file_name(""), directory_mode)?;
        os::file::replace_durably(&path, text, mode)?;
        output::print(&format!("Wrote {}", path.display()));
        self.files
            .insert(name.to_owned(), (!is_secret).then_some(new));
        self.save()
    }

    fn save(&self) -> Result<()> {
        Ok(os::file::replace(
            &self.directory.join(RECORD),
            serde_json::to_string_pretty(self)? + "\n",
        )?)
    }
}
