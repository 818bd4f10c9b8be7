//! Which units name which volumes.

use std::collections::{BTreeMap, BTreeSet};

use model::Requirements;
use model::volume::{VolumeName, VolumeRecords};

use super::UnitKey;

/// The volumes of a snapshot.
#[derive(Default)]
pub(crate) struct VolumeIndex {
    pub(crate) records: VolumeRecords,
    /// The units that name each volume, apart from global ones.
    pub(crate) users: BTreeMap<VolumeName, BTreeSet<UnitKey>>,
    /// The units with `VolumeMode=follow` or `replicate`.
    pub(crate) managed_units: BTreeSet<UnitKey>,
    /// The units that are up although the records have their volumes elsewhere. Their machines correct the
    /// records, or stop them.
    pub(crate) running_apart: BTreeSet<UnitKey>,
}

impl VolumeIndex {
    pub(crate) fn add(&mut self, unit: UnitKey, requirements: &Requirements) {
        for name in requirements
            .volume_names()
            .iter()
            .filter(|_| !requirements.global)
        {
            self.users.entry(name.clone()).or_default().insert(unit);
        }
        if requirements.managed_volumes().is_some() {
            self.managed_units.insert(unit);
        }
    }

    pub(crate) fn remove(&mut self, unit: UnitKey, requirements: &Requirements) {
        for name in requirements.volume_names() {
            let users = self.users.entry(name.clone()).or_default();
            users.remove(&unit);
            if users.is_empty() {
                self.users.remove(name);
            }
        }
        self.managed_units.remove(&unit);
    }
}
