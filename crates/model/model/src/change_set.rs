//! What has changed since the cluster was last looked at.

use unitfile::{Hash, UnitName};

use crate::MachineId;

/// The most items that [`ChangeSet::merge_bounded`] collects.
const MAX_UNREAD: usize = 100_000;

/// The items that have changed since the cluster was last looked at, so that only these are
/// examined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeSet {
    /// Anything may have changed.
    All,
    /// Only these items have changed. An item that changed twice is listed twice.
    Items(Vec<ChangedItem>),
}

/// An item whose records have changed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangedItem {
    /// A unit file was added or deleted.
    File(Hash),
    /// The unit's record, its target or a request about it changed.
    Unit(UnitName),
    /// The unit's assignment to the machine changed.
    Assignment(MachineId, UnitName),
    /// The machine's registration, metadata, cordon or schedule header changed.
    Machine(MachineId),
    /// What the machine has found out about one of its sites changed.
    Site(MachineId),
    /// The state that the machine reports for the unit changed.
    UnitState(UnitName, MachineId),
}

impl Default for ChangeSet {
    fn default() -> Self {
        ChangeSet::Items(Vec::new())
    }
}

impl ChangeSet {
    /// Adds the items of a later change set.
    pub fn merge(&mut self, later: ChangeSet) {
        match (&mut *self, later) {
            (ChangeSet::Items(items), ChangeSet::Items(later_items)) => items.extend(later_items),
            (_, ChangeSet::All) => *self = ChangeSet::All,
            (ChangeSet::All, _) => {}
        }
    }

    /// As [`merge`](Self::merge), for a reader that may not look for a long time. With too many items,
    /// it must look at everything.
    pub fn merge_bounded(&mut self, later: &ChangeSet) {
        if self.len().saturating_add(later.len()) > MAX_UNREAD {
            *self = ChangeSet::All;
        } else {
            self.merge(later.clone());
        }
    }

    /// Whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of changed items; `usize::MAX` for [`ChangeSet::All`].
    pub fn len(&self) -> usize {
        match self {
            ChangeSet::All => usize::MAX,
            ChangeSet::Items(items) => items.len(),
        }
    }

    pub(crate) fn add(&mut self, item: ChangedItem) {
        if let ChangeSet::Items(items) = self {
            items.push(item);
        }
    }
}
