//! A small set of machines.

use smallvec::SmallVec;

use super::MachineKey;

/// Machines in order of their keys. Nearly every unit runs on one machine, which is stored inline.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MachineSet(SmallVec<[MachineKey; 2]>);

impl MachineSet {
    pub(crate) fn contains(&self, machine: MachineKey) -> bool {
        self.0.binary_search(&machine).is_ok()
    }

    /// Adds a machine. Returns whether it was missing.
    pub(crate) fn insert(&mut self, machine: MachineKey) -> bool {
        match self.0.binary_search(&machine) {
            Ok(_) => false,
            Err(position) => {
                self.0.insert(position, machine);
                true
            }
        }
    }

    /// Removes a machine. Returns whether it was present.
    pub(crate) fn remove(&mut self, machine: MachineKey) -> bool {
        match self.0.binary_search(&machine) {
            Ok(position) => {
                self.0.remove(position);
                true
            }
            Err(_) => false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn first(&self) -> Option<MachineKey> {
        self.0.first().copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = MachineKey> + '_ {
        self.0.iter().copied()
    }
}

impl FromIterator<MachineKey> for MachineSet {
    fn from_iter<I: IntoIterator<Item = MachineKey>>(machines: I) -> Self {
        let mut sorted: SmallVec<_> = machines.into_iter().collect();
        sorted.sort_unstable();
        sorted.dedup();
        MachineSet(sorted)
    }
}
