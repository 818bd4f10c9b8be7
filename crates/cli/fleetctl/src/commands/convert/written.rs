//! Remembers what a conversion has written, so that the next one can tell the user's edits from its own.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use api_types::warning::WarningKind;
use local_units::local_file::{self, MAX_SOURCE_BYTES};
use model::content::Digest;
use procfile::{Conversion, Earlier};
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
    /// False in a stored record whose units have the form of release 1.6.0.
    #[serde(default)]
    follows_heroku: bool,
    #[serde(default)]
    has_written_dockerfile: bool,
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

/// What a conversion changes in a directory whose units have the form of release 1.6.0.
const CHANGES_SINCE_1_6: &str = "\
The units have the form of fleetctl 1.6.0. These rules now apply to them:
  each process gets the variable DYNO
  a migration moves to the job release, or limits web to one instance
  a worker that looks like a task is not repeated after a success
  commands run without an ENTRYPOINT that ignores its arguments
  assets of the previous version stay available during an update
Check the changes with \"fleetctl apply --dry-run\".";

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
            None if os::file::entries(directory).next().is_none() => Written {
                follows_heroku: true,
                ..Written::default()
            },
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

    pub(super) fn earlier(&self) -> Earlier {
        let units = self.files.iter().filter(|(_, digest)| digest.is_some());
        let read = |name: &String| fs::read_to_string(self.directory.join(name)).ok();
        Earlier {
            units: units
                .filter_map(|(name, _)| Some((name.clone(), read(name)?)))
                .collect(),
            has_written_dockerfile: self.has_written_dockerfile,
        }
    }

    /// Records the options of this conversion. Fails if one of the last conversion is missing: the
    /// application would lose its database or its uploads.
    pub(super) fn record_options(&mut self, options: Vec<&str>) -> Result<()> {
        let is_repeated = |earlier: &str| {
            options.contains(&earlier)
                || (earlier == "--postgres" && options.contains(&"--postgres-ha"))
        };
        self.options.retain(|earlier| !is_repeated(earlier));
        ensure!(
            self.options.is_empty(),
            "The units were written with {}; repeat that, or remove it from {}",
            self.options.join(" and "),
            self.directory.join(RECORD).display()
        );
        self.options = options.into_iter().map(str::to_owned).collect();
        Ok(())
    }

    /// Writes the files, with the user's edits. `project` is relative to them. Returns false if a file
    /// stays outdated, because its edits cannot be carried over.
    pub(super) fn update(&mut self, project: &Path, conversion: &Conversion) -> Result<bool> {
        let (files, mut is_current) = (&conversion.files, true);
        if !std::mem::replace(&mut self.follows_heroku, true) {
            output::eprint(CHANGES_SINCE_1_6);
        }
        self.has_written_dockerfile |= conversion.has_written_dockerfile;
        self.replace_services(files)?;
        let env = ProjectEnv::new(&self.directory, project);
        if !self.sources.is_empty() {
            env.note_changes();
        }
        for (name, text) in files {
            let path = self.directory.join(name);
            is_current &= self
                .write(name, text)
                .with_context(|| format!("Error writing {}", path.display()))?;
        }
        self.remove_copied_programs(files)?;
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
        // otherwise, apply keeps warning that the units are outdated
        if is_current {
            let sources = SOURCES.map(|name| project.join(name));
            self.sources = sources
                .map(|path| (path.clone(), digest_of(&self.directory.join(path))))
                .into();
        }
        env.record()?;
        self.save().map(|()| is_current)
    }

    /// Removes the programs and settings of a database that no unit has any more, unless they are edited.
    fn remove_copied_programs(&mut self, files: &BTreeMap<String, String>) -> Result<()> {
        let is_shipped = |name: &str| {
            let own = os::file::entries(&self.directory).map(|entry| entry.path());
            let mut texts = own.flat_map(fs::read_to_string);
            texts.any(|text| {
                text.lines()
                    .any(|it| it.starts_with("Files=") && it.contains(name))
            })
        };
        for (name, written) in self.files.clone() {
            let (path, top) = (self.directory.join(&name), name.split('/').next());
            let is_unused =
                top.is_some_and(|it| ["bin", "postgresql.conf"].contains(&it) && !is_shipped(it));
            if is_unused && !files.contains_key(&name) && digest_of(&path) == written {
                os::file::remove(&path)?;
                output::print(&format!("Removed {}", path.display()));
                self.files.remove(&name);
            }
        }
        // fails while it has other files
        _ = fs::remove_dir(self.directory.join("bin"));
        Ok(())
    }

    /// Removes the services that containers of the same names replace, and gives the variables the
    /// syntax of podman. An edited service is kept under another name.
    fn replace_services(&mut self, files: &BTreeMap<String, String>) -> Result<()> {
        let stems = files
            .keys()
            .filter_map(|name| name.strip_suffix(".container"));
        let mut services = Vec::from_iter(stems.map(|stem| format!("{stem}.service")));
        services.retain(|name| self.files.contains_key(name));
        let credentials = files
            .keys()
            .filter(|name| Path::new(name).starts_with(CREDENTIALS));
        // the credentials of add-ons have longer names, and no quotes
        let variables = credentials.min_by_key(|name| name.len());
        if let Some(path) = variables
            .filter(|_| !services.is_empty())
            .map(|it| self.directory.join(it))
            && let Ok(text) = fs::read_to_string(&path)
        {
            let plain = procfile::for_podman(&text).with_context(|| {
                format!("{} has a value with several lines, which podman cannot read from a file; move it to a Secret=", path.display())
            })?;
            os::file::replace_durably(&path, plain, 0o600)?;
        }
        for name in services {
            let (path, written) = (
                self.directory.join(&name),
                self.files.remove(&name).flatten(),
            );
            if digest_of(&path).is_some_and(|present| Some(present) != written) {
                let saved = self.directory.join(format!(".{name}.edited"));
                fs::rename(&path, &saved)?;
                output::eprint(&format!(
                    "A container replaces {name}; repeat your edits, which are in {}",
                    saved.display()
                ));
            }
            if self.directory.join(format!("{name}.d")).exists() {
                output::eprint(&format!(
                    "{name}.d now sets up podman, and not the program; move options such as Environment= to [Container]"
                ));
            }
            os::file::remove(path)?;
        }
        Ok(())
    }

    /// Writes a file with the user's edits, unless the user has deleted it. Returns false if the edits
    /// cannot be carried over.
    fn write(&mut self, name: &str, text: &str) -> Result<bool> {
        let (path, new) = (self.directory.join(name), text_digest(text.into()));
        let is_secret = Path::new(name).starts_with(CREDENTIALS);
        let present = os::file::if_exists(fs::read(&path))?;
        let leave =
            |reason: &str| output::eprint(&format!("Left {} alone: {reason}", path.display()));
        // `None`: never written; `Some(None)`: a credential, whose digest is not recorded
        let content = match (self.files.get(name).copied(), &present) {
            (Some(Some(written)), _) if written == new => return Ok(true),
            (None, None) => Some(text.to_owned()),
            // a fresh clone has no credentials, and new passwords would replace those in the cluster
            (Some(_), None) => {
                leave("it was deleted, or is not in this clone");
                return Ok(true);
            }
            (_, Some(present)) if is_secret => {
                if text_digest(present.clone()) != new {
                    leave("edit it to change a value");
                }
                return Ok(true);
            }
            (written, Some(present)) => match (written.flatten(), text_digest(present.clone())) {
                (written, present) if present == new || written == Some(present) => {
                    Some(text.to_owned())
                }
                (Some(written), _) => {
                    procfile::merge(written, &unitfile::decode_lossy(present), text)
                }
                (None, _) => None,
            },
        };
        let Some(content) = content else {
            let proposal = path.with_file_name(format!(
                ".{}.new",
                path.file_name().unwrap_or_default().display()
            ));
            os::file::replace(&proposal, text)?;
            leave(&format!(
                "it is outdated, and your edits collide with the new text; replace it with {}, convert again, and then repeat your edits",
                proposal.display()
            ));
            return Ok(false);
        };
        let (directory_mode, mode) = match name {
            _ if is_secret => (0o700, 0o600),
            _ if text.starts_with("#!") => (0o777, 0o777),
            _ => (0o777, 0o666),
        };
        os::file::create_directory(&path.with_file_name(""), directory_mode)?;
        os::file::replace_durably(&path, &content, mode)?;
        let edits = if content == text {
            ""
        } else {
            ", with your edits"
        };
        output::print(&format!("Wrote {}{edits}", path.display()));
        self.files
            .insert(name.to_owned(), (!is_secret).then_some(new));
        self.save().map(|()| true)
    }

    fn save(&self) -> Result<()> {
        Ok(os::file::replace(
            &self.directory.join(RECORD),
            serde_json::to_string_pretty(self)? + "\n",
        )?)
    }
}
