//! Units that the leader does not expect on this machine: those that the machine has started alone, and
//! those that it could not remove when it left.
//!
//! A machine that has left gets no orders to remove units, so it removes these itself if its next schedule
//! lacks them. In a later epoch they stay as orphans, because the records may have lost them.
//!
//! A new *epoch* begins after each rollback of the store. For example, m1 boots without the cluster
//! and starts web.service. When m1 gets a schedule without web.service, it removes the unit, unless
//! the store was restored from a backup meanwhile.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use unitfile::UnitName;

use super::error::OrFileError as _;
use super::{Directories, remove_file};
use crate::failure::with_causes;

/// The provisional units, each with the epoch that the machine was following. A reboot forgets them.
pub(crate) struct ProvisionalUnits {
    path: PathBuf,
    epochs: BTreeMap<UnitName, u64>,
}

impl ProvisionalUnits {
    /// Reads what was saved. Damaged lines are ignored: their units keep running.
    pub(crate) fn read(directories: &Directories) -> ProvisionalUnits {
        let path = directories.marks.join(".fleet-provisional");
        let entry = |line: &str| {
            let (name, epoch) = line.split_once(' ')?;
            Some((UnitName::parse(name).ok()?, epoch.parse().ok()?))
        };
        let text = fs::read_to_string(&path).unwrap_or_default();
        let epochs = text.lines().filter_map(entry).collect();
        ProvisionalUnits { path, epochs }
    }

    pub(crate) fn add<'a>(&mut self, units: impl IntoIterator<Item = &'a UnitName>, epoch: u64) {
        let entries = units.into_iter().map(|name| (name.clone(), epoch));
        self.epochs.extend(entries);
        self.save();
    }

    /// Returns the units to remove under a confirmed schedule of `epoch`, and forgets the others.
    pub(crate) fn settle(
        &mut self,
        epoch: u64,
        is_unassigned: impl Fn(&UnitName) -> bool,
    ) -> impl Iterator<Item = &UnitName> {
        let count = self.epochs.len();
        self.epochs
            .retain(|name, since| *since == epoch && is_unassigned(name));
        if self.epochs.len() != count {
            self.save();
        }
        self.epochs.keys()
    }

    fn save(&self) {
        let line = |(name, epoch)| format!("{name} {epoch}\n");
        let result = if self.epochs.is_empty() {
            remove_file(&self.path)
        } else {
            let text = String::from_iter(self.epochs.iter().map(line));
            fs::write(&self.path, text).or_file_error("write", &self.path)
        };
        if let Err(error) = result {
            tracing::warn!(error = %with_causes(&error), "cannot save the provisional units");
        }
    }
}
