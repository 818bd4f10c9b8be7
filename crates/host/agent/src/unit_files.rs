//! The unit files that fleetd writes on this machine, and its receipts and marks for them.
//!
//! Each unit file has a *receipt* with its hash: see `receipts`. The receipt is written before the unit
//! file appears and removed after the file has gone. A file without a receipt therefore never belongs
//! to fleetd, even after a power failure. When a file is replaced, the receipt is replaced after it: if
//! that is interrupted, the file is written again.
//!
//! What a feature adds to a unit file is in `hooks`.
//!
//! A *mark* is a file that lasts until the next boot, and tells the next agent what has happened to
//! a unit, such as that it was started.

mod drop_in;
mod error;
pub(crate) mod exec;
mod history;
mod hooks;
mod launch_marks;
mod migration;
mod own_services;
mod provisional;
mod quadlets;
mod receipts;
#[cfg(test)]
mod tests;
mod trees;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent_plan::{FileState, Found, Phase, Version};
use dns::NameFiles;
use model::spec::UnitNames;
use unitfile::{Hash, UnitFile, UnitName};

pub use error::FileError;
pub(crate) use error::OrFileError;
pub use history::UnitHistory;
use hooks::HOOKS;
pub(crate) use hooks::credentials::{Credential, Credentials};
pub use migration::migrate_drop_ins;
use parking_lot::Mutex;
pub(crate) use provisional::ProvisionalUnits;
use quadlets::read_stored_text;
use trees::Trees;
pub(crate) use trees::{Places, Reservation};

use crate::Podman;

/// The directories that an agent uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directories {
    /// Unit files (`units_directory=` in fleet.conf).
    pub units: PathBuf,
    /// Receipts of the unit files that fleetd has written. Must survive a reboot if `units` does.
    pub receipts: PathBuf,
    /// The directory for the store's latest revision, if not `receipts`. The revision must not
    /// outlast the store, which would look like a rollback.
    pub revision: Option<PathBuf>,
    /// Marks of units that fleetd has started. Must not survive a reboot.
    pub marks: PathBuf,
    /// Fencing tokens, drop-ins with credentials and the files of the guard. systemd must
    /// look for units here, and the directory must not survive a reboot.
    pub runtime_units: PathBuf,
    /// Copies of credentials. Must be in memory.
    pub credentials: PathBuf,
    /// The addresses that this machine may have. Must not survive a reboot.
    pub addresses: PathBuf,
    /// The files that travel with units (`Files=`).
    pub files: PathBuf,
    /// The directories that Quadlets mount with a relative path, and write to.
    pub data: PathBuf,
    /// The generator of podman, and the directories for its commands.
    pub podman: Podman,
    /// The files that lead units to the cluster's names; none if the machine serves none.
    pub names: Option<NameFiles>,
    /// The files of the cluster's network; none if the machine cannot have one.
    pub network: Option<network::NetworkFiles>,
}

impl Directories {
    /// Puts all of them into one directory, for a machine that is simulated.
    pub fn in_directory(root: &Path) -> Self {
        Directories {
            units: root.join("units"),
            receipts: root.join("receipts"),
            revision: None,
            marks: root.join("marks"),
            runtime_units: root.join("runtime"),
            credentials: root.join("credentials"),
            addresses: root.join("addresses"),
            files: root.join("files"),
            data: root.join("data"),
            podman: Podman::in_directory(root),
            names: Some(NameFiles::new(root.join("names"))),
            network: None,
        }
    }
}

impl Default for Directories {
    fn default() -> Self {
        Directories {
            units: "/etc/systemd/system".into(),
            receipts: "/var/lib/fleet/units".into(),
            revision: None,
            marks: "/run/fleet/launched".into(),
            runtime_units: "/run/systemd/system".into(),
            credentials: "/run/fleet/credentials".into(),
            addresses: "/run/fleet/addresses".into(),
            files: model::files::DIRECTORY.into(),
            data: model::volume::DATA_DIRECTORY.into(),
            podman: Podman::default(),
            names: None,
            network: None,
        }
    }
}

/// All that is written for one version of a unit.
pub(crate) struct Contents<'a> {
    pub(crate) version: &'a Version,
    pub(crate) credentials: &'a Credentials,
    pub(crate) generated: Option<&'a Generated>,
}

impl Contents<'_> {
    pub(crate) fn unit(&self) -> &UnitName {
        &self.version.spec.names.record
    }
}

/// What podman makes of a Quadlet.
pub(crate) struct Generated {
    /// The text that systemd reads in place of the stored one.
    pub(crate) service: String,
    /// The login of its registries.
    pub(crate) login: Option<Vec<u8>>,
}

/// The unit files that fleetd has written on this machine.
#[derive(Debug)]
pub(crate) struct UnitFiles {
    pub(crate) directories: Directories,
    /// The directory for drop-ins that must last as long as systemd knows the unit, such as those
    /// that bind it to the lease and to its addresses.
    lasting_drop_ins: PathBuf,
    pub(crate) history: UnitHistory,
    pub(crate) trees: Trees,
    /// Held while a unit file is replaced or removed: an upgrade of podman does that beside the batches.
    unit_file_lock: Mutex<()>,
    /// The ports in the drop-ins of units with `Port=NAME:auto`.
    ports: Mutex<BTreeMap<UnitName, model::requirements::AutoPorts>>,
    /// The latest search of the machine's configuration for the address of the cluster's DNS
    /// resolver: the version that asked, the time, and whether the address was found.
    resolver_search: Mutex<Option<(Hash, std::time::Instant, bool)>>,
}

impl UnitFiles {
    /// Creates the directories that are missing. `in_unit_path`: systemd looks for unit files in
    /// `directories.units`.
    pub(crate) fn open(
        directories: Directories,
        in_unit_path: bool,
    ) -> Result<UnitFiles, FileError> {
        let (units, runtime_units) = (&directories.units, &directories.runtime_units);
        for path in [
            units,
            &directories.receipts,
            &directories.marks,
            runtime_units,
        ] {
            create_directory(path, 0o755)?;
        }
        let lasting_drop_ins = if in_unit_path {
            units.clone()
        } else {
            // systemd knows these unit files only through links that a reboot removes, so their
            // drop-ins need not last longer
            runtime_units.clone()
        };
        let mut files = UnitFiles {
            lasting_drop_ins,
            history: UnitHistory::default(),
            trees: Trees::new(&directories),
            unit_file_lock: Mutex::default(),
            ports: Mutex::default(),
            resolver_search: Mutex::default(),
            directories,
        };
        files.restore_receipts()?;
        let receipts = &files.directories.receipts;
        let present = receipts::names_in(receipts)?;
        files.history = UnitHistory::load(receipts, &present);
        files.load_ports(&present);
        Ok(files)
    }

    pub(crate) fn receipts_directory(&self) -> &Path {
        &self.directories.receipts
    }

    fn runtime_directory(&self) -> &Path {
        let marks = &self.directories.marks;
        marks.parent().unwrap_or(marks)
    }

    /// Returns all units with a receipt. Ignores malformed receipts with a warning.
    pub(crate) fn scan(&self) -> Result<BTreeMap<UnitName, Found>, FileError> {
        let directory = &self.directories.receipts;
        let units = receipts::names_in(directory)?;
        Ok(units
            .into_iter()
            .filter_map(|name| {
                let file = self.find(&name)?;
                Some((name, file))
            })
            .collect())
    }

    /// Reads the unit files that were not edited after fleetd had written them, without templates.
    pub(crate) fn read_all(&self) -> Vec<UnitFile> {
        let names = receipts::names_in(&self.directories.receipts).unwrap_or_default();
        let units = names.iter().filter(|name| !name.is_template());
        let unedited = units.filter_map(|name| {
            let file = UnitFile::from_canonical(&read_stored_text(&self.path(name)).ok()?).ok()?;
            (Some(file.hash()) == receipts::read_hash(&self.receipt_path(name))).then_some(file)
        });
        unedited.collect()
    }

    /// Returns the path of a unit's file.
    pub(crate) fn path(&self, name: &UnitName) -> PathBuf {
        self.directories
            .units
            .join(UnitNames::of(name).file.as_str())
    }

    /// Writes a unit's file. Fails if there is one that fleetd has not written. Returns whether
    /// a drop-in has changed, which systemd may not notice.
    pub(crate) fn write(&self, contents: &Contents<'_>) -> Result<bool, FileError> {
        let _lock = self.unit_file_lock.lock();
        let (name, Version { hash, file, .. }) = (contents.unit(), contents.version);
        let path = self.path(name);
        let is_new = !self.is_managed(name);
        if is_new {
            if path.symlink_metadata().is_ok() {
                return Err(FileError::NotManaged(path));
            }
            self.write_receipt(name, *hash)?;
            self.history.begin(name);
        }
        let mut is_changed = hooks::run(|hook| hook.before_write(self, contents))?;
        // after a boot the file is usually there already, and its unit must start on a full disk too
        match contents.generated {
            Some(generated) => write_if_changed(&path, &generated.service)?,
            None => write_if_changed(&path, &file.to_string())?,
        };
        if !is_new {
            self.write_receipt(name, *hash)?;
        }
        is_changed |= hooks::run(|hook| hook.after_write(self, contents))?;
        Ok(is_changed)
    }

    /// Completes the files that an earlier agent has left. Returns whether systemd must reload them.
    pub(crate) fn adopt(&self) -> Result<bool, FileError> {
        let mut units = Vec::from_iter(self.scan()?.into_values());
        // the hooks expect the started units first
        units.sort_by_key(|found| !found.phase.is_launched());
        let versions = units.iter().filter_map(|found| found.file.version());
        let versions = Vec::from_iter(versions.map(Arc::as_ref));
        hooks::run(|hook| hook.adopt(self, &versions))
    }

    /// Removes a unit's file and everything that belongs to it. Does nothing if fleetd has not
    /// written the file.
    pub(crate) fn remove(&self, name: &UnitName) -> Result<(), FileError> {
        if !self.is_managed(name) {
            return Ok(());
        }
        let _lock = self.unit_file_lock.lock();
        remove_file(&self.path(name))?;
        HOOKS.iter().try_for_each(|hook| hook.remove(self, name))?;
        self.remove_marks(name)?;
        self.remove_receipt(name)?;
        self.history.end(name);
        Ok(())
    }

    /// Returns a unit that fleetd has written.
    pub(crate) fn find(&self, name: &UnitName) -> Option<Found> {
        let path = self.receipt_path(name);
        let Some(hash) = receipts::read_hash(&path) else {
            tracing::warn!(path = %path.display(), "ignoring malformed receipt of a unit file");
            return None;
        };
        let phase = self.marked_phase(name);
        Some(Found {
            file: self.check_file(name, hash, phase),
            phase,
            ending: self.marked_ending(name),
            is_outdated: self.is_outdated(name),
            start_request: self.marked_start_request(name),
            order: self.marked_order(name),
            health: self.marked_health(name),
        })
    }

    /// Compares the file that is there with the hash of the one that fleetd has written.
    ///
    /// An edited file of a started unit counts as unchanged, because replacing it would stop the
    /// unit. Otherwise an edited file is written again. So is the intact file of a unit that is not
    /// started, if a hook lacks something, such as credentials after a reboot.
    fn check_file(&self, name: &UnitName, hash: Hash, phase: Phase) -> FileState {
        let path = self.path(name);
        let text = read_stored_text(&path).ok();
        let file = text.as_deref().and_then(|text| {
            let edited = |_| UnitFile::parse(text.as_bytes());
            UnitFile::from_canonical(text).or_else(edited).ok()
        });
        let version = Version::new(name, hash, Arc::new(file.unwrap_or_default()));
        let is_complete = match text {
            None => false,
            Some(text) if Hash::of(&text) == hash => {
                let spec = &version.spec;
                phase.is_launched() || !HOOKS.iter().any(|hook| hook.is_lacking(self, spec))
            }
            Some(_) => {
                tracing::warn!(path = %path.display(), "unit file was edited after fleetd had written it");
                phase.is_launched()
            }
        };
        if is_complete {
            FileState::Present(version)
        } else {
            FileState::Uncertain(version)
        }
    }
}

fn parse_receipt_name(receipt: &Path) -> Option<UnitName> {
    let name = receipt.file_name()?.to_str()?;
    // skip fleetd's other files in this directory
    if name.starts_with(".fleet-") {
        return None;
    }
    match UnitName::parse(name) {
        Ok(name) => Some(name),
        Err(error) => {
            tracing::warn!(path = %receipt.display(), %error, "ignoring file without a unit name");
            None
        }
    }
}

/// Creates a directory and those that contain it, if they are missing.
fn create_directory(path: &Path, mode: u32) -> Result<(), FileError> {
    os::file::create_directory(path, mode).or_file_error("create directory", path)
}

/// Writes a file under a temporary name and renames it, so that readers never see half of it.
fn replace_file(path: &Path, text: &str) -> Result<(), FileError> {
    os::file::replace(path, text).or_file_error("write", path)
}

/// Removes a file, if it exists.
fn remove_file(path: &Path) -> Result<(), FileError> {
    os::file::remove(path).or_file_error("remove", path)
}

/// Writes a file unless it has this content already. Returns whether it was written.
fn write_if_changed(path: &Path, text: &str) -> Result<bool, FileError> {
    if has_content(path, text).unwrap_or(false) {
        return Ok(false);
    }
    replace_file(path, text)?;
    Ok(true)
}

/// Whether a file has exactly this content.
///
/// The start of a fenced unit calls this, so it saves system calls: it reads one byte more than
/// expected instead of asking for the size.
fn has_content(path: &Path, text: &str) -> io::Result<bool> {
    let mut buffer = vec![0; text.len() + 1];
    let length = File::open(path)?.read(&mut buffer)?;
    Ok(buffer[..length] == *text.as_bytes())
}

/// Escapes `%`, which begins a specifier in unit files.
fn escape_specifiers(path: &Path) -> String {
    path.display().to_string().replace('%', "%%")
}
