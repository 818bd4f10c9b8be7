//! A snapshot of the cluster that follows the registry, with the scheduler's explanations.
//!
//! The *mirror* is a copy of the records that a watch keeps up to date. The *explainer* is the
//! scheduler's view of them. It is updated only when a request needs it.

use std::sync::Arc;

use model::ChangeSet;
use model::Cluster;
use records::Mirror;
use scheduler::{Explainer, PlanContext};
use unitfile::UnitName;

use crate::clock;

/// Maximum number of changes to collect for the explainer. With more, it starts from scratch.
const MAX_UNEXPLAINED: usize = 100_000;

/// The current records, and which machine may run which unit.
pub(super) struct Snapshot {
    mirror: Mirror,
    explainer: Explainer,
    /// Changes that the explainer has not processed yet.
    unexplained: ChangeSet,
    brake_percent: u32,
}

impl Snapshot {
    pub(super) fn new(mirror: Mirror, brake_percent: u32) -> Self {
        Snapshot {
            mirror,
            explainer: Explainer::default(),
            unexplained: ChangeSet::All,
            brake_percent,
        }
    }

    /// The records.
    pub(super) fn cluster(&self) -> &Cluster {
        self.mirror.cluster()
    }

    /// The records, for work that takes long.
    pub(super) fn share(&self) -> Arc<Cluster> {
        self.mirror.share()
    }

    /// If the snapshot is behind `revision`, asks the store for its present revision. A change to a
    /// key outside of the watch would otherwise never advance the snapshot.
    pub(super) fn request_revision(&self, revision: i64) {
        if self.cluster().revision < revision {
            self.mirror.request_progress();
        }
    }

    /// The records with an up-to-date explainer. Costs as much as has changed since the last call.
    pub(super) fn explain(&mut self) -> (&Cluster, &Explainer) {
        let context = self.plan_context();
        let changes = std::mem::take(&mut self.unexplained);
        self.explainer
            .update(self.mirror.cluster(), &changes, &context);
        (self.mirror.cluster(), &self.explainer)
    }

    /// Returns the problems of the machines and of the selected units. `failures` is the number of
    /// machine failures that the units should survive.
    pub(super) fn problems(
        &mut self,
        is_selected: &dyn Fn(&UnitName) -> bool,
        failures: usize,
    ) -> Vec<api_types::v2::Problem> {
        self.explain();
        diagnosis::problems(
            self.mirror.cluster(),
            &mut self.explainer,
            is_selected,
            failures,
            clock::unix_time(),
        )
    }

    /// The directories of all volumes, without their sizes.
    pub(super) fn volumes(&mut self) -> Vec<api_types::v2::Volume> {
        self.explain();
        diagnosis::volumes(
            self.mirror.cluster(),
            &mut self.explainer,
            clock::unix_time(),
        )
    }

    /// The planner's input besides the records.
    pub(super) fn plan_context(&self) -> PlanContext {
        PlanContext {
            now: clock::unix_time(),
            brake_percent: self.brake_percent,
            ..PlanContext::default()
        }
    }

    /// Waits for the next change of the records and applies it. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let changes = self.mirror.changed().await;
        self.unexplained.merge(changes);
        if self.unexplained.len() > MAX_UNEXPLAINED {
            self.unexplained = ChangeSet::All;
        }
    }
}
