//! A snapshot of the cluster that follows the registry, with the scheduler's explanations.
//!
//! The *mirror* is a copy of the records that a watch keeps up to date. The *explainer* is the
//! scheduler's view of them. It and the table of the front are updated only when a request needs them.

use front_plan::table::DerivedTable;
use model::ChangeSet;
use model::Cluster;
use records::Mirror;
use scheduler::{Explainer, PlanContext};
use unitfile::UnitName;

use crate::clock;

/// The current records, and which machine may run which unit.
pub(super) struct Snapshot {
    mirror: Mirror,
    explainer: Explainer,
    /// Changes that the explainer has not processed yet.
    unexplained: ChangeSet,
    front_table: DerivedTable,
    /// Changes that the table of the front does not have yet.
    untabled: ChangeSet,
    context: PlanContext,
}

impl Snapshot {
    pub(super) fn new(mirror: Mirror, context: PlanContext) -> Self {
        Snapshot {
            mirror,
            explainer: Explainer::default(),
            unexplained: ChangeSet::All,
            front_table: DerivedTable::default(),
            untabled: ChangeSet::All,
            context,
        }
    }

    /// The records.
    pub(super) fn cluster(&self) -> &Cluster {
        self.mirror.cluster()
    }

    /// The records with an up-to-date explainer. Costs as much as has changed since the last call.
    pub(super) fn explain(&mut self) -> (&Cluster, &Explainer) {
        let context = self.plan_context();
        let changes = std::mem::take(&mut self.unexplained);
        self.explainer
            .update(self.mirror.cluster(), &changes, &context);
        (self.mirror.cluster(), &self.explainer)
    }

    /// The records with an up-to-date table of the front. Costs as much as has changed since the last call.
    pub(super) fn front_table(
        &mut self,
        records: &front_plan::Records,
    ) -> (&Cluster, &DerivedTable) {
        let (cluster, changes) = (self.mirror.cluster(), std::mem::take(&mut self.untabled));
        self.front_table
            .update(records.settings.as_ref(), cluster, &changes);
        (cluster, &self.front_table)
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
            ..self.context.clone()
        }
    }

    /// Takes the latest records.
    pub(super) fn update(&mut self) {
        let changes = self.mirror.update();
        self.untabled.merge_bounded(&changes);
        self.unexplained.merge_bounded(&changes);
    }
}
