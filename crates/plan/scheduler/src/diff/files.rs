//! Unit files that nothing refers to are deleted.

use std::collections::BTreeSet;

use model::{Change, Cluster, Rollout, UnitRecord};
use unitfile::Hash;

use crate::pass::Pass;
use crate::snapshot::UnitKey;

impl Pass<'_> {
    /// Deletes the unused ones among the files that may be unused.
    pub(super) fn file_changes(&mut self, cluster: &Cluster) -> Vec<Change> {
        let mut candidates = std::mem::take(&mut self.work.unit_files);
        let changed = self.work.units.iter();
        candidates.extend(changed.flat_map(|&unit| self.snapshot.units[unit].unit_files()));
        candidates.retain(|file| {
            cluster.files.contains_key(file) && !cluster.deployment_parts.keeps_file(file)
        });
        for file in cluster.rollouts.values().flat_map(Rollout::unit_files) {
            candidates.remove(&file);
        }
        // a unit that waits for the disruption budget keeps its assigned version
        for &(machine, unit) in self.waits.keys() {
            if let Some(kept) = self.snapshot.units[unit].assignment(machine) {
                candidates.remove(&kept.hash);
            }
        }
        self.remove_used(&mut candidates);
        // keep the files of units that machines have although their records were lost, because
        // those records may be written back
        let orphaned = cluster.orphans().map(|(_, _, state)| state.hash);
        let needed: BTreeSet<Hash> = orphaned.filter(|file| candidates.contains(file)).collect();
        candidates.retain(|file| !needed.contains(file));
        // the next plan checks these files again
        self.work.unit_files = needed;
        candidates
            .into_iter()
            .filter_map(|file| {
                let revision = cluster.files.get(&file)?.revision;
                Some(Change::DeleteFile {
                    hash: file,
                    revision,
                })
            })
            .collect()
    }

    /// Removes the files that units use when the plan is carried out. Nearly always a changed unit
    /// uses the file itself, which saves the look at all units.
    fn remove_used(&self, candidates: &mut BTreeSet<Hash>) {
        let changed = self.work.units.iter().copied();
        let all = self.snapshot.units.iter().map(|(unit, _)| unit);
        for unit in changed.chain(all) {
            if candidates.is_empty() {
                return;
            }
            self.remove_files_of(unit, candidates);
        }
    }

    fn remove_files_of(&self, unit: UnitKey, candidates: &mut BTreeSet<Hash>) {
        let entry = &self.snapshot.units[unit];
        if entry.is_orphaned() {
            for file in entry.unit_files() {
                candidates.remove(&file);
            }
        }
        for file in entry.record.iter().flat_map(UnitRecord::unit_files) {
            candidates.remove(&file);
        }
        if entry
            .spec
            .as_ref()
            .is_some_and(|spec| spec.requirements.is_none())
        {
            // without its new file the unit keeps running the one that it has
            for machine in self.placements.machines_of(unit) {
                if let Some(assignment) = self.assignment(unit, machine) {
                    candidates.remove(&assignment.hash);
                }
            }
        }
    }
}
