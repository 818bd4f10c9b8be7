//! Which machines have a copy of the files of each version, and how many should.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Digest;
use crate::encoding::is_default;
use crate::{Machine, MachineId};

/// In a cluster up to this size, every machine keeps a copy, so that no failover waits for one.
pub const SMALL_CLUSTER: usize = 5;

/// The record `copy/<manifest>/<machine>`: what a machine has of a manifest and its contents.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyRecord {
    /// Whether the manifest and all its contents are on the machine's disk.
    #[serde(skip_serializing_if = "is_default")]
    pub complete: bool,
    /// Whether a client of the machine is about to submit a unit file that names the manifest.
    #[serde(skip_serializing_if = "is_default")]
    pub reserved: bool,
    /// Why the machine has failed to get a copy.
    #[serde(skip_serializing_if = "is_default")]
    pub problem: Option<String>,
}

/// What the records say about the copies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Copies {
    /// The manifests that unit files name.
    pub named: BTreeSet<Digest>,
    /// The machines that [can keep copies](Copies::can_keep).
    pub machines: BTreeSet<MachineId>,
    /// The zones of those machines that have one.
    pub zones: BTreeMap<MachineId, String>,
    /// The records of all machines, by manifest.
    pub records: BTreeMap<Digest, BTreeMap<MachineId, CopyRecord>>,
}

impl Copies {
    /// Whether the copies of a registered machine count toward the required number.
    pub fn can_keep(machine: &Machine) -> bool {
        !machine.leaving
    }

    /// The number of copies that a new version needs: as many as a majority of the store's
    /// `voters`, if there are enough machines. With 5 voters that is 3, so a copy remains after 2
    /// failures.
    pub fn required(&self, voters: usize) -> usize {
        (voters / 2 + 1).min(self.machines.len()).max(1)
    }

    /// The number of copies that the machines maintain.
    pub fn desired(&self, voters: usize) -> usize {
        match self.machines.len() {
            all @ ..=SMALL_CLUSTER => all.max(1),
            _ => voters,
        }
    }

    /// Whether a unit file names a manifest, or is about to.
    pub fn is_needed(&self, manifest: &Digest) -> bool {
        self.named.contains(manifest) || self.of(manifest).any(|(_, record)| record.reserved)
    }

    /// The records about a manifest, including those of machines that leave.
    pub fn of(&self, manifest: &Digest) -> impl Iterator<Item = (&MachineId, &CopyRecord)> {
        self.records.get(manifest).into_iter().flatten()
    }

    /// The machines that have a complete copy, and can keep it.
    pub fn holders(&self, manifest: &Digest) -> impl Iterator<Item = &MachineId> {
        let complete = self.of(manifest).filter(|(_, record)| record.complete);
        let machines = complete.map(|(machine, _)| machine);
        machines.filter(|machine| self.machines.contains(*machine))
    }

    /// The machines that have failed to get a copy, with the reasons.
    pub fn problems(&self, manifest: &Digest) -> impl Iterator<Item = (&MachineId, &str)> {
        let records = self.of(manifest);
        records
            .filter(|(machine, _)| self.machines.contains(*machine))
            .filter_map(|(machine, record)| Some((machine, record.problem.as_deref()?)))
    }
}
