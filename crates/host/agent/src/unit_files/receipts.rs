//! fleetd's receipts of the unit files that it has written.
//!
//! A *receipt* is a file with the name of a unit that contains the hash of its unit file. A unit
//! file without a receipt is the machine's own, and fleetd never touches it.
//!
//! If the receipts were lost with `/var/lib/fleet`, the units would keep running, and no machine
//! would report them. So each receipt has a copy beside the unit files, from which a new agent
//! restores it. A *mark* is a file that notes how far fleetd has taken a unit since the boot.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use unitfile::{Hash, UnitName};

use super::error::OrFileError as _;
use super::{
    FileError, UnitFiles, create_directory, parse_receipt_name, remove_file, write_if_changed,
};

/// The directory with the copies. systemd ignores it.
const COPIES: &str = ".fleet-units";

impl UnitFiles {
    /// Whether fleetd has written the unit's file.
    pub(crate) fn is_managed(&self, name: &UnitName) -> bool {
        self.receipt_path(name).exists() || self.copy_path(name).exists()
    }

    pub(super) fn write_receipt(&self, name: &UnitName, hash: Hash) -> Result<(), FileError> {
        let text = hash.to_string();
        if !self.directories.receipts.exists() {
            create_directory(&self.directories.receipts, 0o755)?;
        }
        write_if_changed(&self.receipt_path(name), &text)?;
        self.write_copy(name, &text)
    }

    fn write_copy(&self, name: &UnitName, text: &str) -> Result<(), FileError> {
        let copies = self.copies();
        if !self.directories.units.exists() {
            // writing the unit file will fail with the right message
            return Ok(());
        }
        if !copies.exists() {
            create_directory(&copies, 0o755)?;
        }
        write_if_changed(&copies.join(name.as_str()), text).map(drop)
    }

    pub(super) fn remove_receipt(&self, name: &UnitName) -> Result<(), FileError> {
        remove_file(&self.copy_path(name))?;
        remove_file(&self.receipt_path(name))
    }

    /// Restores the receipts that were lost, and the missing copies of the others.
    pub(super) fn restore_receipts(&self) -> Result<(), FileError> {
        let mut known = BTreeSet::new();
        for name in names_in(&self.directories.receipts)? {
            // a malformed receipt counts as lost
            if let Some(hash) = read_hash(&self.receipt_path(&name)) {
                self.write_copy(&name, &hash.to_string())?;
                known.insert(name);
            }
        }
        let mut candidates = BTreeSet::new();
        if self.copies().exists() {
            candidates = names_in(&self.copies())?;
        }
        // also look at the marks, in case the copies were lost too
        candidates.extend(names_in(&self.directories.marks)?);
        for name in candidates.difference(&known) {
            match self.lost_receipt(name) {
                Some(hash) => {
                    tracing::warn!(unit = %name, "the receipt of a unit file was lost: restoring it");
                    self.write_receipt(name, hash)?;
                }
                // the file was removed or replaced
                None => remove_file(&self.copy_path(name))?,
            }
        }
        Ok(())
    }

    /// Returns the hash of the file that fleetd has written; `None` if the file is the machine's own.
    ///
    /// A file that was edited is fleetd's only if fleetd has started the unit since the machine booted.
    fn lost_receipt(&self, name: &UnitName) -> Option<Hash> {
        let path = self.path(name);
        if !path.symlink_metadata().is_ok_and(|file| file.is_file()) {
            return None;
        }
        let found = Hash::of(&super::read_stored_text(&path).ok()?);
        let written = read_hash(&self.copy_path(name));
        let is_ours = written == Some(found) || self.marked_phase(name).is_launched();
        is_ours.then(|| written.unwrap_or(found))
    }

    pub(super) fn receipt_path(&self, name: &UnitName) -> PathBuf {
        self.directories.receipts.join(name.as_str())
    }

    fn copy_path(&self, name: &UnitName) -> PathBuf {
        self.copies().join(name.as_str())
    }

    fn copies(&self) -> PathBuf {
        self.directories.units.join(COPIES)
    }
}

pub(super) fn read_hash(receipt: &Path) -> Option<Hash> {
    let text = fs::read_to_string(receipt).ok()?;
    text.trim().parse().ok()
}

/// Returns the units that have a receipt in a directory.
pub(super) fn names_in(directory: &Path) -> Result<BTreeSet<UnitName>, FileError> {
    let entries = fs::read_dir(directory).or_file_error("read directory", directory)?;
    let paths = entries.flatten().map(|entry| entry.path());
    Ok(paths.filter_map(|path| parse_receipt_name(&path)).collect())
}
