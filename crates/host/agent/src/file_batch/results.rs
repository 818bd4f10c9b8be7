//! What a batch has done for each of its units.

use std::collections::BTreeMap;

use agent_plan::{Failure, FileChange, Outcome, UnitEvent};
use unitfile::UnitName;

/// The results of a batch so far. A unit without an entry has had no action yet.
#[derive(Debug, Default)]
pub(super) struct Results(BTreeMap<UnitName, (FileChange, Outcome)>);

impl Results {
    /// Whether the next action of a unit may be carried out.
    pub(super) fn continues(&self, name: &UnitName) -> bool {
        let result = self.0.get(name);
        result.is_none_or(|(change, outcome)| {
            *change != FileChange::Uncertain && *outcome == Outcome::Done
        })
    }

    pub(super) fn set_change(&mut self, name: &UnitName, change: FileChange) {
        let (recorded_change, _) = self.0.entry(name.clone()).or_default();
        *recorded_change = change;
    }

    pub(super) fn set_outcome(&mut self, name: &UnitName, outcome: Outcome) {
        let (_, recorded_outcome) = self.0.entry(name.clone()).or_default();
        *recorded_outcome = outcome;
    }

    /// Notes that systemd does not know the unit's files as they are, so that their change must be
    /// repeated.
    pub(super) fn revoke(&mut self, name: &UnitName, failure: Failure) {
        let (change, outcome) = self.0.entry(name.clone()).or_default();
        *change = match change {
            FileChange::Written { .. } | FileChange::Uncertain => FileChange::Uncertain,
            FileChange::Removed | FileChange::Unchanged => FileChange::Unchanged,
        };
        *outcome = Outcome::Failed(failure);
    }

    /// Whether the unit's file was written.
    pub(super) fn is_written(&self, name: &UnitName) -> bool {
        matches!(self.0.get(name), Some((FileChange::Written { .. }, _)))
    }

    /// Returns the units whose files were written or removed.
    pub(super) fn changed(&self) -> Vec<UnitName> {
        let changed = self.0.iter().filter(|(_, (change, _))| {
            matches!(change, FileChange::Written { .. } | FileChange::Removed)
        });
        changed.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn into_events(self) -> Vec<(UnitName, UnitEvent)> {
        let event = |(name, (change, outcome))| (name, UnitEvent::Changed(change, outcome));
        self.0.into_iter().map(event).collect()
    }
}
