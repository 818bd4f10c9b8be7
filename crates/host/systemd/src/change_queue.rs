//! The units that have changed since the agent last looked.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;
use unitfile::UnitName;

/// A queue of changed units without duplicates: one task adds units, another takes them all.
///
/// A unit that sends many signals occupies one entry, so a burst of signals needs neither memory
/// nor repeated look-ups.
#[derive(Debug, Default)]
pub struct ChangeQueue {
    pending: Mutex<ChangedUnits>,
    wake: Notify,
}

/// The entries of a [`ChangeQueue`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedUnits {
    /// Any unit may have changed, because signals were lost.
    pub all: bool,
    /// Units that have changed.
    pub names: BTreeSet<UnitName>,
}

impl ChangeQueue {
    /// Waits until the queue has entries, and takes all of them.
    pub async fn next(&self) -> ChangedUnits {
        loop {
            let changed = std::mem::take(&mut *self.pending.lock());
            if changed.all || !changed.names.is_empty() {
                return changed;
            }
            self.wake.notified().await;
        }
    }

    /// Adds a unit.
    pub fn push(&self, name: UnitName) {
        self.pending.lock().names.insert(name);
        self.wake.notify_one();
    }

    /// Takes a unit out. The caller adds it again when its status is worth reading.
    pub fn postpone(&self, name: &UnitName) {
        self.pending.lock().names.remove(name);
    }

    /// Marks all units as changed.
    pub fn push_all(&self) {
        self.pending.lock().all = true;
        self.wake.notify_one();
    }
}
