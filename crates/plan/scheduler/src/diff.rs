//! The stage `diff`: what must be written so that the records say what the pass decided.

mod attempts;
mod files;
mod machines;
mod templates;
mod units;

use model::{Change, Cluster};

use crate::pass::Pass;

impl Pass<'_> {
    /// The changes to the schedule, in the order in which to write them.
    pub(crate) fn diff(&mut self, cluster: &Cluster) -> Vec<Change> {
        let templates = self.template_changes(cluster);
        // record where units have run first: the next assignment may end the state that proves the
        // run
        let mut changes = self.ran_on_changes(cluster);
        changes.extend(templates.assignments);
        changes.extend(self.unit_changes());
        changes.extend(templates.removals);
        changes.extend(self.finished_requests(cluster));
        changes.extend(self.reschedule_changes(cluster));
        changes.extend(self.machine_changes(cluster, &changes));
        changes.extend(self.file_changes(cluster));
        changes.extend(self.confirmations(cluster));
        changes
    }

    /// Deletes the requests that the plan has dealt with: all destructions, and all moves that do
    /// not wait.
    fn finished_requests(&self, cluster: &Cluster) -> impl Iterator<Item = Change> {
        let destroyed = cluster.destroyed_units.keys().cloned();
        let moved = cluster.move_requests.keys().filter(|name| {
            let unit = self.snapshot.units.find(name.as_str());
            unit.is_none_or(|unit| !self.postponed_moves.contains(&unit))
        });
        destroyed.map(|unit| Change::FinishDestroy { unit }).chain(
            moved
                .cloned()
                .map(|unit| Change::FinishMoveRequest { unit }),
        )
    }
}
